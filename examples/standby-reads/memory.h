// The state of a hot standby: all rows in memory. See docs/guides/hot-standby.md.
//
// The database has the rows, and a journal that lists the keys of the newest changes.
#pragma once
#include <rocksdb/db.h>

#include <chrono>
#include <cstdio>
#include <memory>
#include <optional>
#include <string>
#include <unordered_map>

inline const std::string kRowPrefix = "row/";

class Memory {
 public:
  // `load_time` stands for the minutes that a real master needs to build its state.
  explicit Memory(std::chrono::duration<double> load_time) : load_time_(load_time) {}

  bool IsLoaded() const { return load_start_ && Clock::now() - *load_start_ >= load_time_; }

  rocksdb::Status Get(const std::string& key, std::string* value) const {
    const auto row = rows_.find(key);
    if (row == rows_.end()) return rocksdb::Status::NotFound();
    *value = row->second;
    return rocksdb::Status::OK();
  }

  // Writes a row to the database, the journal and memory. Call it on the primary, after `CatchUp`.
  rocksdb::Status Put(rocksdb::DB& db, const std::string& key, const std::string& value) {
    rocksdb::WriteBatch batch;
    batch.Put(key, value);
    batch.Put(JournalKey(applied_ + 1), key);
    if (applied_ >= kJournalEntries) batch.Delete(JournalKey(applied_ + 1 - kJournalEntries));
    const rocksdb::Status status = db.Write({}, &batch);
    if (!status.ok()) return status;
    rows_[key] = value;
    applied_++;
    return status;
  }

  // Applies the new entries of the journal. Loads all rows the first time, and after a gap.
  rocksdb::Status CatchUp(rocksdb::DB& db) {
    if (!load_start_) return Load(db);
    const std::unique_ptr<rocksdb::Iterator> entry(db.NewIterator({}));
    for (entry->Seek(JournalKey(applied_ + 1)); Has(*entry, kJournalPrefix); entry->Next()) {
      if (entry->key() != JournalKey(applied_ + 1)) return Load(db);
      const std::string key = entry->value().ToString();
      const rocksdb::Status status = db.Get({}, key, &rows_[key]);
      if (!status.ok()) return status;
      applied_++;
    }
    return entry->status();
  }

 private:
  using Clock = std::chrono::steady_clock;
  // A standby that falls further behind must load again.
  static constexpr unsigned long kJournalEntries = 1'000'000;
  static inline const std::string kJournalPrefix = "journal/";

  static std::string JournalKey(unsigned long number) {
    char digits[21];
    snprintf(digits, sizeof digits, "%020lu", number);
    return kJournalPrefix + digits;
  }

  // Returns whether the iterator is at a key with this prefix.
  static bool Has(const rocksdb::Iterator& at, const std::string& prefix) {
    return at.Valid() && at.key().starts_with(prefix);
  }

  // Replaces the rows in memory with those of the database, and restarts the load time.
  rocksdb::Status Load(rocksdb::DB& db) {
    const Clock::time_point start = Clock::now();
    load_start_.reset();
    rows_.clear();
    // One iterator, so that the rows and the end of the journal are of the same moment.
    const std::unique_ptr<rocksdb::Iterator> at(db.NewIterator({}));
    for (at->Seek(kRowPrefix); Has(*at, kRowPrefix); at->Next()) {
      rows_[at->key().ToString()] = at->value().ToString();
    }
    if (!at->status().ok()) return at->status();
    at->SeekForPrev(JournalKey(-1));
    const bool has_entry = Has(*at, kJournalPrefix);
    applied_ = has_entry ? std::stoul(at->key().ToString().substr(kJournalPrefix.size())) : 0;
    if (at->status().ok()) load_start_ = start;
    return at->status();
  }

  const std::chrono::duration<double> load_time_;
  std::optional<Clock::time_point> load_start_;
  std::unordered_map<std::string, std::string> rows_;
  // The number of the last entry of the journal that `rows_` has.
  unsigned long applied_ = 0;
};
