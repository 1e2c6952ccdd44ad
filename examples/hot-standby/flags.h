// The command line of the example.
#pragma once
#include <chrono>
#include <filesystem>
#include <iostream>
#include <string>

constexpr char kUsage[] = R"(Usage: metamaster run -- hot-standby DATA_DIRECTORY SCRATCH_DIRECTORY [HOST:]PORT [FLAG...]
  --restore-seconds=N      how long the restore of a checkpoint takes (default: 0)
  --checkpoint-entries=N   the number of journal entries between checkpoints (default: 100000)
  --keep-entries=N         how many entries before a checkpoint stay in the journal (default: 1000000)
  --no-barrier             reply before a write is durable
)";

struct Flags {
  std::string sidecar;
  std::filesystem::path data;
  std::string scratch, listen;
  std::chrono::seconds restore_time{0};
  uint64_t checkpoint_entries = 100'000;
  uint64_t keep_entries = 1'000'000;
  bool barrier = true;
};

// Returns the flags, or prints the usage and exits.
inline Flags ParseFlags(int count, char** arguments) try {
  const char* sidecar = getenv("METAMASTER_URL");
  if (sidecar == nullptr) throw std::invalid_argument("METAMASTER_URL is not set");
  if (count < 4) throw std::invalid_argument("an argument is missing");
  Flags flags{sidecar, arguments[1], arguments[2], arguments[3]};
  for (int at = 4; at < count; at++) {
    const std::string flag = arguments[at];
    const std::string name = flag.substr(0, flag.find('='));
    const std::string value = flag.substr(flag.find('=') + 1);
    if (name == "--restore-seconds") flags.restore_time = std::chrono::seconds(std::stoul(value));
    else if (name == "--checkpoint-entries") flags.checkpoint_entries = std::stoul(value);
    else if (name == "--keep-entries") flags.keep_entries = std::stoul(value);
    else if (flag == "--no-barrier") flags.barrier = false;
    else throw std::invalid_argument(flag + " is unknown");
  }
  return flags;
} catch (const std::logic_error& error) {
  std::cerr << "Invalid command line: " << error.what() << "\n" << kUsage;
  exit(2);
}
