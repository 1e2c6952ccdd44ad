// A replicated RocksDB that follows the member's role. See docs/guides/hot-standby.md.
#pragma once
#include <rocksdb/db.h>

#include <chrono>
#include <iostream>
#include <memory>

#include "http.h"

using rocksdb::Status;

// A longer interval makes the reads on a standby older, and a failover slower.
constexpr std::chrono::milliseconds kFollowInterval{100};
constexpr int kRoleSeconds = 2;

// Returns true once all previous writes are durable, and false if the barrier fails.
inline bool Barrier(const std::string& sidecar) {
  return http::Call(sidecar, "POST /v1/barrier", 30).status == 200;
}

// Logs a repeated error only once, because the master retries ten times per second.
class ErrorLogger {
 public:
  // Returns whether `status` is OK, and logs it otherwise.
  bool operator()(const Status& status) {
    if (!status.ok() && status.ToString() != last_) {
      std::cerr << "Can't read the database, retrying: " + status.ToString() + "\n";
    }
    last_ = status.ToString();
    return status.ok();
  }

 private:
  std::string last_;
};

struct Role {
  bool writable = false;
  // When this changes, the database must be reopened. While it is empty, a standby must not read.
  std::string generation;

  bool operator!=(const Role& other) const {
    return writable != other.writable || generation != other.generation;
  }
};

// A database that is open for writing on the primary, and as a secondary instance on a standby.
class Replicated {
 public:
  // `scratch` is the directory of the secondary instance, which must not be replicated.
  Replicated(std::string sidecar, std::string path, std::string scratch)
      : sidecar_(sidecar), path_(path), scratch_(scratch) {}

  // Returns the database, or null while it is closed. The next `Follow` may replace it.
  rocksdb::DB* db() const { return db_.get(); }

  bool IsWritable() const { return db_ && role_.writable; }

  // Catches up with the primary's writes, and reopens the database if the role has changed. Leaves
  // the database closed if it must not be read or can't be opened. With `loading`, it tells the
  // sidecar that this member can't take over yet.
  void Follow(bool loading = false) {
    if (db_ && !role_.writable && !check_(db_->TryCatchUpWithPrimary())) db_.reset();
    // The role is requested afterwards, so it also covers the files that were just read.
    for (Role role = GetRole(loading); !db_ || role != role_; role = GetRole(loading)) {
      db_.reset();
      role_ = role;
      if (!role.writable && role.generation.empty()) return;
      if (!check_(Open())) return;
    }
  }

 private:
  // Asks the sidecar for the role. Without an answer, returns a role that allows nothing.
  Role GetRole(bool loading) const {
    const char* request = loading ? "GET /v1/role?loading=true" : "GET /v1/role";
    const http::Response response = http::Call(sidecar_, request, kRoleSeconds);
    if (response.status != 200) return {};
    return {http::JsonField(response.body, "writable") == "true",
            http::JsonField(response.body, "generation")};
  }

  // Opens the database: for writing on the primary, and as a secondary instance on a standby.
  Status Open() {
    rocksdb::Options options;
    options.create_if_missing = role_.writable;
    // A secondary instance must keep all tables open, because compactions delete them.
    options.max_open_files = -1;
    // Each open replays the WAL, so a takeover is shorter with a small memtable and no flush.
    options.write_buffer_size = 8 << 20;
    options.avoid_flush_during_recovery = true;
    rocksdb::DB* db = nullptr;
    const Status status = role_.writable
                              ? rocksdb::DB::Open(options, path_, &db)
                              : rocksdb::DB::OpenAsSecondary(options, path_, scratch_, &db);
    db_.reset(db);
    return status;
  }

  const std::string sidecar_, path_, scratch_;
  std::unique_ptr<rocksdb::DB> db_;
  // The role in which `db_` was opened.
  Role role_;
  ErrorLogger check_;
};
