// `--random=N` changes N keys at random, in addition to the rows.
#pragma once
#include <random>

#include "database.h"

// The seed differs in each run. Otherwise a new master would repeat the writes that the last one
// lost, and a test could not tell them apart.
class RandomChanges {
 public:
  RandomChanges(Database& database, const Flags& flags, const rocksdb::WriteOptions& options)
      : database_(database), flags_(flags), options_(options), random_(std::random_device()()) {}

  void Write() {
    if (database_.transactions() != nullptr) return AdvanceTransaction(Below(kLanes));
    rocksdb::WriteBatch batch;
    Fill(&batch, Below(kLanes));
    if (Below(20) == 0) {
      const uint64_t first = Below(Keys());
      Check(batch.DeleteRange(AnyFamily(), RandomKey(first), RandomKey(first + 1 + Below(8))), "delete range");
    }
    Check(database_.db()->Write(options_, &batch), "write");
  }

  // Whether a new master commits this transaction, which the last one left prepared.
  bool Commits(const rocksdb::Transaction& transaction) { return transaction.GetName().rfind("lane", 0) == 0 && Below(3) > 0; }

 private:
  // Each lane has its own keys and at most one prepared transaction, so no write waits for a lock.
  static constexpr uint64_t kLanes = 4;

  uint64_t Below(uint64_t limit) { return random_() % limit; }
  uint64_t Keys() const { return flags_.Number("random", 1); }
  rocksdb::ColumnFamilyHandle* AnyFamily() { return database_.Family(random_()); }

  // Keys sort by their number, before the rows. The first is empty, and the others are binary.
  static std::string RandomKey(uint64_t number) {
    return number == 0 ? "" : std::string{'k', static_cast<char>(number >> 8), static_cast<char>(number)};
  }

  template <typename Target>
  void Change(Target* target, uint64_t lane) {
    const std::string key = RandomKey(Below(Keys()) / kLanes * kLanes + lane);
    const uint64_t kind = Below(10);
    if (kind < 3) return Check(target->Delete(AnyFamily(), key), "delete");
    // A merge shows a change that is applied twice or out of order.
    if (kind < 6) return Check(target->Merge(AnyFamily(), key, Value(random_(), 0)), "merge");
    Check(target->Put(AnyFamily(), key, kind == 6 ? "" : Value(random_(), flags_.Number("value-bytes", 200))), "put");
  }

  template <typename Target>
  void Fill(Target* target, uint64_t lane) {
    for (uint64_t left = 1 + Below(4); left > 0; left--) Change(target, lane);
    if (Below(5) > 0) return;
    target->SetSavePoint();
    Change(target, lane);
    Check(target->RollbackToSavePoint(), "rollback to a save point");
  }

  // A transaction stays prepared for some rows, across flushes and crashes. Its name is used again.
  void AdvanceTransaction(uint64_t lane) {
    rocksdb::Transaction*& transaction = prepared_[lane];
    if (transaction == nullptr) {
      transaction = database_.transactions()->BeginTransaction(options_);
      Fill(transaction, lane);
      if (Below(4) > 0) {
        Check(transaction->SetName("lane" + std::to_string(lane)), "name of a transaction");
        return Check(transaction->Prepare(), "prepare");
      }
    } else if (Below(2) == 0) {
      return;
    }
    Check(Below(3) == 0 ? transaction->Rollback() : transaction->Commit(), "end of a transaction");
    delete transaction;
    transaction = nullptr;
  }

  Database& database_;
  const Flags& flags_;
  const rocksdb::WriteOptions& options_;
  std::mt19937_64 random_;
  // The database deletes those that are left when it closes.
  rocksdb::Transaction* prepared_[kLanes] = {};
};
