// Measures durable writes: `barrier-load --db=DIR --jobs=DIR [--sync | --backlog] [--shards=N]`.
//
// A job is a file `N.job` with the number of threads and rows. Each thread writes a row, then waits
// for its barrier. The result is `N.times` with the microseconds that each row took. With --sync, or
// without METAMASTER_URL, there is no barrier. With --backlog there is none either, and large random
// rows fill one WAL. With --shards the rows go to so many databases in DIR, one after the other.
#include <rocksdb/db.h>

#include <chrono>
#include <fstream>
#include <mutex>
#include <optional>
#include <random>
#include <thread>

#include "../../e2e/rocksdb/master/flags.h"
#include "../../e2e/rocksdb/master/network.h"

using Clock = std::chrono::steady_clock;

// Bytes that zstd can't compress.
static std::string RandomValue() {
  thread_local std::mt19937_64 random;
  uint64_t words[125];
  for (uint64_t& word : words) word = random();
  return std::string(reinterpret_cast<const char*>(words), sizeof words);
}

// `url`: of the barrier, or empty.
static std::vector<int64_t> Run(const std::vector<rocksdb::DB*>& dbs, const rocksdb::WriteOptions& options, const std::string& url, bool is_backlog, int job, int thread_count, int rows) {
  std::atomic<int> next{0};
  std::mutex mutex;
  std::vector<int64_t> times;
  std::vector<std::thread> threads;
  for (int thread = 0; thread < thread_count; thread++) {
    threads.emplace_back([&] {
      std::optional<Barrier> barrier;
      if (!url.empty()) barrier.emplace(url);
      std::vector<int64_t> own;
      std::string answer;
      for (int row = next++; row < rows; row = next++) {
        const std::string key = std::to_string(job) + "-" + std::to_string(row);
        const auto start = Clock::now();
        const rocksdb::Status status = dbs[row % dbs.size()]->Put(options, key, is_backlog ? RandomValue() : std::string(100, 'x'));
        if (!status.ok() || (barrier && !barrier->Wait(&answer))) {
          fprintf(stderr, "row %s: %s, barrier: %s\n", key.c_str(), status.ToString().c_str(), answer.c_str());
          exit(1);
        }
        own.push_back(std::chrono::duration_cast<std::chrono::microseconds>(Clock::now() - start).count());
      }
      const std::lock_guard<std::mutex> lock(mutex);
      times.insert(times.end(), own.begin(), own.end());
    });
  }
  for (std::thread& thread : threads) thread.join();
  return times;
}

int main(int argc, char** argv) {
  const Flags flags = Flags::Parse(argc, argv, {"db", "jobs", "sync", "backlog", "shards"});
  const char* sidecar = getenv("METAMASTER_URL");
  const std::string url = flags.Has("sync") || flags.Has("backlog") || sidecar == nullptr ? "" : std::string(sidecar) + "/v1/barrier";
  if (!flags.Has("db") || !flags.Has("jobs")) {
    fprintf(stderr, "usage: barrier-load --db=DIR --jobs=DIR [--sync | --backlog] [--shards=N]\n");
    return 64;
  }
  rocksdb::WriteOptions write_options;
  write_options.sync = flags.Has("sync");
  rocksdb::Options options;
  options.create_if_missing = true;
  // A database may have more tables than a process may open.
  options.max_open_files = 1000;
  // Each WAL would reserve 70 MB.
  options.allow_fallocate = !flags.Has("shards");
  if (flags.Has("backlog")) options.write_buffer_size = size_t{8} << 30;
  std::vector<rocksdb::DB*> dbs(flags.Has("shards") ? std::stoi(flags.Text("shards")) : 1);
  if (flags.Has("shards")) options.env->CreateDirIfMissing(flags.Text("db"));
  for (size_t index = 0; index < dbs.size(); index++) {
    const std::string path = flags.Text("db") + (flags.Has("shards") ? "/" + std::to_string(index) : "");
    const rocksdb::Status status = rocksdb::DB::Open(options, path, &dbs[index]);
    if (!status.ok()) {
      fprintf(stderr, "%s\n", status.ToString().c_str());
      return 1;
    }
  }
  for (int job = 0;; job++) {
    const std::string name = flags.Text("jobs") + "/" + std::to_string(job);
    int thread_count = 0;
    int rows = 0;
    while (!(std::ifstream(name + ".job") >> thread_count >> rows)) std::this_thread::sleep_for(std::chrono::milliseconds(2));
    std::ofstream out(name + ".part");
    for (const int64_t time : Run(dbs, write_options, url, flags.Has("backlog"), job, thread_count, rows)) out << time << "\n";
    out.close();
    rename((name + ".part").c_str(), (name + ".times").c_str());
  }
}
