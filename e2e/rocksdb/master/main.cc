// A master for tests. See README.md in the parent folder.
#include "commands.h"

int main(int argc, char** argv) {
  const Flags flags = Flags::Parse(
      argc, argv,
      {"rows",        "seconds",     "rate",        "group",        "until-stdin", "stay",  "barrier",     "health",       "crash",
       "cfs",         "value-bytes", "write-buffer", "table-bytes", "max-manifest", "recycle",     "wal-compression", "wal-dir",
       "wal-ttl",     "track-wals",  "no-flush-on-open", "blob",        "2pc", "hold-prepared",          "atomic-flush", "delete-range", "merge",       "log-data",
       "ingest",      "add-cf",      "drop-cf",     "disable-wal",  "mixed-wal",    "flush",       "manual-wal-flush", "sync",
       "absolute-consistency", "from", "to",        "read-only",    "mixed-merge", "random", "comparator", "expire",
       "drop-table"});
  const std::string command = flags.positional.size() == 2 ? flags.positional[0] : "";
  if (command == "write") return WriteCommand(flags);
  if (command == "verify") return VerifyCommand(flags);
  if (command == "scan") return ScanCommand(flags);
  if (command == "journal") return JournalCommand(flags);
  if (command == "verify-journal") return VerifyJournalCommand(flags);
  fprintf(stderr, "usage: test-master write|verify|scan|journal|verify-journal DIRECTORY [--flag[=value] ...]\n");
  return 64;
}
