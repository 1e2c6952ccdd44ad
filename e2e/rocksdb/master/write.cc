// `write DIR` writes numbered rows.
#include <rocksdb/convenience.h>

#include "commands.h"
#include "database.h"
#include "random-changes.h"
#include "run.h"

namespace {

class Writer {
 public:
  Writer(Database& database, const Flags& flags) : database_(database), flags_(flags), random_(database, flags, options_) {
    options_.sync = flags.Has("sync");
    options_.disableWAL = flags.Has("disable-wal");
  }

  // Writes Width() rows, starting with `row`.
  void Write(uint64_t row) {
    ChangeFamilies(row);
    if (flags_.Has("random")) random_.Write();
    if (Every("expire", row)) MergeIntoExpiredKey(row);
    if (Every("drop-table", row)) DropTables();
    if (Every("ingest", row)) return Ingest(row);
    if (Every("mixed-merge", row)) return MergeIntoRowWithoutWal(row);
    if (flags_.Has("2pc")) return WriteTwoTransactions(row);
    rocksdb::WriteBatch batch;
    Fill(row, &batch);
    rocksdb::WriteOptions options = options_;
    const bool without_wal = Every("mixed-wal", row);
    if (without_wal) options.disableWAL = true;
    Check(database_.db()->Write(options, &batch), "write");
    if (without_wal) Flush();
  }

  uint64_t Width() const { return flags_.Has("2pc") ? 2 : 1; }

  // The rows so far survive a crash of the process after this call.
  void MakeCrashSafe(uint64_t row) {
    if (flags_.Has("manual-wal-flush")) Check(database_.db()->FlushWAL(flags_.Has("sync")), "flush of the WAL");
    if (Every("flush", row)) Flush();
  }

  // Whether all rows up to `row` are in files.
  bool Durable(uint64_t row) const { return !flags_.Has("disable-wal") || Every("flush", row); }

  void Flush() { Check(database_.db()->Flush(rocksdb::FlushOptions(), database_.AllHandles()), "flush"); }

  // Transactions that the last run had prepared, but not committed or acknowledged.
  void EndPrepared() {
    std::vector<rocksdb::Transaction*> prepared;
    database_.transactions()->GetAllPreparedTransactions(&prepared);
    for (auto* transaction : prepared) {
      Check(random_.Commits(*transaction) ? transaction->Commit() : transaction->Rollback(), "end of a transaction");
      delete transaction;
    }
  }

  // A transaction that stays prepared, like one whose coordinator is away.
  void PrepareOnly() {
    auto* transaction = database_.transactions()->BeginTransaction(options_);
    Check(transaction->SetName("held"), "name of a transaction");
    Check(transaction->Put("held", "held"), "put");
    Check(transaction->Prepare(), "prepare");
  }

 private:
  bool Every(const char* flag, uint64_t row) const {
    const uint64_t every = flags_.Number(flag, 0);
    return every > 0 && row % every == 0;
  }

  void Fill(uint64_t row, rocksdb::WriteBatchBase* batch) {
    auto* family = database_.Family(row);
    const std::string value = Value(row, flags_.Number("value-bytes", 200));
    if (flags_.Has("merge") && row % 3 == 0) {
      Check(batch->Merge(family, Key('r', row), value.substr(0, value.size() / 2)), "merge");
      Check(batch->Merge(family, Key('r', row), value.substr(value.size() / 2)), "merge");
    } else {
      Check(batch->Put(family, Key('r', row), value), "put");
    }
    if (flags_.Has("log-data")) Check(batch->PutLogData("row " + std::to_string(row)), "log data");
    if (!flags_.Has("delete-range")) return;
    Check(batch->Put(family, Key('t', row), "temporary"), "put");
    if (row > 1) Check(batch->DeleteRange(database_.Family(row - 1), Key('t', 0), Key('t', row)), "delete range");
    if (row % 5 == 0) Check(batch->SingleDelete(family, "never"), "single delete");
  }

  // The table gets only the sequence number of the second half, which is in the WAL.
  void MergeIntoRowWithoutWal(uint64_t row) {
    const std::string value = Value(row, flags_.Number("value-bytes", 200));
    rocksdb::WriteOptions without_wal;
    without_wal.disableWAL = true;
    Flush();
    Check(database_.db()->Put(without_wal, database_.Family(row), Key('r', row), value.substr(0, value.size() / 2)), "put");
    Check(database_.db()->Merge(options_, database_.Family(row), Key('r', row), value.substr(value.size() / 2)), "merge");
    Flush();
  }

  // The key eN ends up with the value `new`, because the compaction filter removes its old value.
  void MergeIntoExpiredKey(uint64_t row) {
    Check(database_.db()->Put(options_, database_.Family(row), Key('e', row), "expired"), "put");
    Compact(database_.Family(row));
    Check(database_.db()->Merge(options_, database_.Family(row), Key('e', row), "new"), "merge");
  }

  // Removes all earlier rows of the default column family, without a record in the WAL.
  void DropTables() {
    auto* family = database_.db()->DefaultColumnFamily();
    Compact(family);
    Check(rocksdb::DeleteFilesInRange(database_.db(), family, nullptr, nullptr), "deletion of tables");
  }

  // Flushes the column family and compacts all its tables.
  void Compact(rocksdb::ColumnFamilyHandle* family) {
    Check(database_.db()->CompactRange(rocksdb::CompactRangeOptions(), family, nullptr, nullptr), "compaction");
  }

  void Ingest(uint64_t row) {
    const std::string file = database_.path() + "/../ingest-" + std::to_string(getpid()) + ".sst";
    rocksdb::Options options = DatabaseOptions(flags_);
    rocksdb::SstFileWriter writer(rocksdb::EnvOptions(), options);
    Check(writer.Open(file), "table writer");
    Check(writer.Put(Key('r', row), Value(row, flags_.Number("value-bytes", 200))), "table writer");
    Check(writer.Finish(), "table writer");
    rocksdb::IngestExternalFileOptions ingest;
    ingest.move_files = true;
    Check(database_.db()->IngestExternalFile(database_.Family(row), {file}, ingest), "ingest");
    remove(file.c_str());
  }

  // Prepares both transactions before the first commit, so that RocksDB may switch the WAL in
  // between.
  void WriteTwoTransactions(uint64_t row) {
    std::unique_ptr<rocksdb::Transaction> pair[2];
    for (uint64_t i = 0; i < 2; i++) {
      pair[i].reset(database_.transactions()->BeginTransaction(options_));
      Check(pair[i]->SetName(Key('x', row + i)), "name of a transaction");
      Check(pair[i]->Put(database_.Family(row + i), Key('r', row + i), Value(row + i, flags_.Number("value-bytes", 200))), "put");
      Check(pair[i]->Prepare(), "prepare");
    }
    for (auto& transaction : pair) Check(transaction->Commit(), "commit");
  }

  void ChangeFamilies(uint64_t row) {
    const uint64_t every = flags_.Number("add-cf", 0);
    if (every > 0 && row % every == 0) {
      rocksdb::ColumnFamilyHandle* handle = nullptr;
      const std::string name = Key('x', row);
      if (database_.handles().count(name) > 0) return;
      Check(database_.db()->CreateColumnFamily(DatabaseOptions(flags_), name, &handle), "add a family");
      database_.handles()[name] = handle;
      Check(database_.db()->Put(options_, handle, "x", name), "put");
    }
    if (!flags_.Has("drop-cf") || every < 2 || row <= every || row % every != every / 2) return;
    const auto it = database_.handles().find(Key('x', row - every / 2));
    if (it == database_.handles().end()) return;
    Check(database_.db()->DropColumnFamily(it->second), "drop a family");
    Check(database_.db()->DestroyColumnFamilyHandle(it->second), "drop a family");
    database_.handles().erase(it);
  }

  Database& database_;
  const Flags& flags_;
  rocksdb::WriteOptions options_;
  RandomChanges random_;
};

}  // namespace

int WriteCommand(const Flags& flags) {
  Database database(flags.positional.at(1), flags);
  Check(database.Open(false), "open");
  Writer writer(database, flags);
  Run run(flags);
  uint64_t row = database.LastRow();
  printf("open %llu\n", static_cast<unsigned long long>(row));
  fflush(stdout);
  if (flags.Has("hold-prepared")) {
    if (row == 0) writer.PrepareOnly();
    std::vector<rocksdb::Transaction*> prepared;
    database.transactions()->GetAllPreparedTransactions(&prepared);
    printf("prepared %zu\n", prepared.size());
    fflush(stdout);
  } else if (flags.Has("2pc")) {
    writer.EndPrepared();
  }
  // If only the first transaction of a pair was committed, both are written again.
  if (flags.Has("2pc")) row -= row % 2;
  for (uint64_t written = 0; run.Continues(written); written += writer.Width()) {
    run.Pace(written);
    writer.Write(row + 1);
    row += writer.Width();
    if (!run.GroupIsFull(written / writer.Width() + 1)) continue;
    writer.MakeCrashSafe(row);
    if (!writer.Durable(row)) continue;
    if (!run.Acknowledge(row, database.db()->GetLatestSequenceNumber())) return 75;
  }
  while (flags.Has("stay") && run.Continues(0)) usleep(20000);
  if (flags.Has("crash")) {
    fflush(stdout);
    _exit(0);
  }
  if (flags.Has("disable-wal")) writer.Flush();
  writer.MakeCrashSafe(row);
  return run.Acknowledge(row, database.db()->GetLatestSequenceNumber()) ? 0 : 75;
}
