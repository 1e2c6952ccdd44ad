// The master's state: a RocksDB that is derived from the journal, and its checkpoints.
#pragma once
#include <rocksdb/db.h>
#include <rocksdb/utilities/checkpoint.h>

#include <algorithm>
#include <filesystem>
#include <memory>
#include <string>

namespace fs = std::filesystem;
using rocksdb::Status;

// Returns the name of a journal entry or of a checkpoint. These names sort like their numbers.
inline std::string NameOf(uint64_t index) {
  const std::string digits = std::to_string(index);
  return std::string(20 - digits.size(), '0') + digits;
}

class State {
 public:
  State(fs::path path, fs::path checkpoints) : path_(path), checkpoints_(checkpoints) {}

  // Returns the index of the last journal entry that the state contains.
  uint64_t applied() const { return applied_; }

  Status Get(const std::string& key, std::string* value) const {
    return db_->Get({}, "row/" + key, value);
  }

  // Applies the next journal entry, which is a key, a space and a value.
  Status Apply(const std::string& entry) {
    const size_t space = entry.find(' ');
    // One batch, so that each checkpoint knows which entries it contains.
    rocksdb::WriteBatch batch;
    batch.Put("row/" + entry.substr(0, space), entry.substr(space + 1));
    batch.Put("applied", std::to_string(applied_ + 1));
    const Status status = db_->Write({}, &batch);
    if (status.ok()) applied_++;
    return status;
  }

  // Replaces the state with the newest checkpoint, or with an empty state if there is none.
  //
  // It never reuses the database that an earlier process has left. That database may contain
  // entries that never became durable, and whose indexes another primary has used again.
  Status Restore() try {
    db_.reset();
    fs::remove_all(path_);
    fs::create_directories(path_);
    const uint64_t newest = NewestCheckpoint();
    if (newest > 0) CopyCheckpoint(newest);

    // On a standby, a checkpoint's CURRENT file arrives last. Until it is there, this fails.
    rocksdb::Options options;
    options.create_if_missing = newest == 0;
    rocksdb::DB* db = nullptr;
    Status status = rocksdb::DB::Open(options, path_, &db);
    db_.reset(db);

    std::string applied = "0";
    if (status.ok() && newest > 0) status = db_->Get({}, "applied", &applied);
    if (status.ok()) applied_ = std::stoull(applied);
    return status;
  } catch (const fs::filesystem_error& error) {
    return Status::IOError(error.what());
  }

  // Returns the index of the newest checkpoint, or 0. It contains at least the entries up to there.
  uint64_t NewestCheckpoint() const {
    uint64_t newest = 0;
    if (!fs::exists(checkpoints_)) return newest;
    for (const auto& entry : fs::directory_iterator(checkpoints_)) {
      // An unfinished checkpoint has a suffix.
      if (entry.path().has_extension()) continue;
      newest = std::max<uint64_t>(newest, std::atoll(entry.path().filename().c_str()));
    }
    return newest;
  }

  // Creates a checkpoint, whose tables are hard links. It may run beside `Get` and `Apply`.
  // The suffix of its name tells the sidecar to upload it in the background.
  Status StageCheckpoint(uint64_t index) const {
    fs::create_directories(checkpoints_);
    rocksdb::Checkpoint* created = nullptr;
    const Status status = rocksdb::Checkpoint::Create(db_.get(), &created);
    const std::unique_ptr<rocksdb::Checkpoint> checkpoint(created);
    return status.ok() ? checkpoint->CreateCheckpoint(StagedPath(index)) : status;
  }

  // Gives a staged checkpoint its final name.
  void PublishCheckpoint(uint64_t index) const {
    fs::rename(StagedPath(index), checkpoints_ / NameOf(index));
  }

  void RemoveCheckpointsBefore(uint64_t index) const {
    for (const auto& entry : fs::directory_iterator(checkpoints_)) {
      if (entry.path().filename() < NameOf(index)) fs::remove_all(entry);
    }
  }

 private:
  fs::path StagedPath(uint64_t index) const {
    return checkpoints_ / (NameOf(index) + ".metamaster-staged");
  }

  // Links the tables, which RocksDB never changes, and copies the other files.
  void CopyCheckpoint(uint64_t index) const {
    for (const auto& file : fs::directory_iterator(checkpoints_ / NameOf(index))) {
      const fs::path copy = path_ / file.path().filename();
      if (copy.extension() == ".sst") fs::create_hard_link(file, copy);
      else fs::copy_file(file, copy);
    }
  }

  const fs::path path_, checkpoints_;
  std::unique_ptr<rocksdb::DB> db_;
  uint64_t applied_ = 0;
};
