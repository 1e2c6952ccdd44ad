// A key-value master for `gate: RoleAware`. It writes on the primary, and serves reads from a
// RocksDB secondary instance on standbys. See docs/guides/reads-on-standbys.md.
//
//   g++ -std=c++17 -o standby-reads main.cc -lrocksdb
//   standby-reads DATABASE SCRATCH_DIRECTORY [HOST:]PORT [LOAD_SECONDS]
//
// With LOAD_SECONDS it is a hot standby, which keeps its rows in memory (memory.h). Give it to all
// members or to none.
//
//   GET /kv/KEY    PUT /kv/KEY    POST /flush    POST /compact
//
// It has one thread, so no request runs while the database is closed or opened.
#include <rocksdb/db.h>

#include <chrono>
#include <iostream>
#include <memory>
#include <optional>

#include "http.h"
#include "memory.h"

using rocksdb::Status;

// A longer interval makes the reads on a standby older, and a failover slower.
constexpr std::chrono::milliseconds kFollowInterval{100};
constexpr int kRoleSeconds = 2;
constexpr int kBarrierSeconds = 30;

struct Role {
  bool writable = false;
  // When this changes, the database must be reopened. While it is empty, a standby must not read.
  std::string generation;

  bool operator!=(const Role& other) const {
    return writable != other.writable || generation != other.generation;
  }
};

class Master {
 public:
  Master(std::string sidecar, std::string path, std::string scratch, std::optional<Memory> memory)
      : sidecar_(sidecar), path_(path), scratch_(scratch), memory_(memory) {}

  // Catches up with the primary's writes, and reopens the database if the role has changed. Leaves
  // the database closed if it must not be read or can't be opened.
  void Follow() {
    if (db_ && !role_.writable && !Check(db_->TryCatchUpWithPrimary())) db_.reset();
    // The role is requested afterwards, so it also covers the files that were just read.
    for (Role role = GetRole(); !db_ || role != role_; role = GetRole()) {
      db_.reset();
      role_ = role;
      if (!role.writable && role.generation.empty()) return;
      if (!Check(Open())) return;
    }
  }

  // Brings the rows in memory up to date, and closes the database if that fails. Call it after
  // `Follow`, which has confirmed the generation or has opened the database for writing.
  void Apply() {
    if (db_ && memory_ && !Check(memory_->CatchUp(*db_))) db_.reset();
  }

  // Handles a client's request. On the primary, it waits for a barrier before it returns.
  http::Response Serve(const http::Request& request) {
    if (!db_) return {503, "The database is closed. Try another member.\n"};
    if (IsLoading()) return {503, "The rows are being loaded. Try another member.\n"};
    if (request.method != "GET" && !role_.writable) return {409, "This is not the primary.\n"};
    const http::Response response = Run(request);
    // A read on the primary can see a row that is not durable yet, so it waits like a write.
    if (role_.writable && http::Call(sidecar_, "POST /v1/barrier", kBarrierSeconds).status != 200) {
      return {503, "The barrier failed. A write may or may not be durable.\n"};
    }
    return response;
  }

 private:
  bool IsLoading() const { return memory_ && !memory_->IsLoaded(); }

  // Asks the sidecar for the role. Without an answer, returns a role that allows nothing.
  Role GetRole() const {
    const char* request = IsLoading() ? "GET /v1/role?loading=true" : "GET /v1/role";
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
    rocksdb::DB* db = nullptr;
    const Status status = role_.writable
                              ? rocksdb::DB::Open(options, path_, &db)
                              : rocksdb::DB::OpenAsSecondary(options, path_, scratch_, &db);
    db_.reset(db);
    return status;
  }

  // Executes a request on the open database.
  http::Response Run(const http::Request& request) {
    const auto& [method, path, body] = request;
    const bool is_row = path.rfind("/kv/", 0) == 0;
    std::string value;
    Status status;
    if (is_row && method == "GET") status = Get(kRowPrefix + path.substr(4), &value);
    else if (is_row && method == "PUT") status = Put(kRowPrefix + path.substr(4), body);
    else if (method == "POST" && path == "/flush") status = db_->Flush({});
    else if (method == "POST" && path == "/compact") status = db_->CompactRange({}, {}, {});
    else return {400, "Use GET /kv/KEY, PUT /kv/KEY, POST /flush or POST /compact.\n"};
    if (status.ok()) return {200, value};
    return {status.IsNotFound() ? 404 : 500, status.ToString() + "\n"};
  }

  Status Get(const std::string& key, std::string* value) {
    return memory_ ? memory_->Get(key, value) : db_->Get({}, key, value);
  }

  Status Put(const std::string& key, const std::string& value) {
    return memory_ ? memory_->Put(*db_, key, value) : db_->Put({}, key, value);
  }

  // Returns whether `status` is OK. Logs a repeated error only once, because `Follow` retries.
  bool Check(const Status& status) {
    if (!status.ok() && status.ToString() != last_status_) {
      std::cerr << "Can't read the database, retrying: " + status.ToString() + "\n";
    }
    last_status_ = status.ToString();
    return status.ok();
  }

  const std::string sidecar_, path_, scratch_;
  // The rows of a hot standby. They outlast `db_`, because what a standby has read is durable.
  std::optional<Memory> memory_;
  std::unique_ptr<rocksdb::DB> db_;
  // The role in which `db_` was opened.
  Role role_;
  std::string last_status_;
};

int main(int count, char** arguments) {
  const char* sidecar = getenv("METAMASTER_URL");
  if (count < 4 || count > 5 || sidecar == nullptr) {
    std::cerr << "Usage: metamaster run -- standby-reads DATABASE SCRATCH_DIRECTORY [HOST:]PORT"
                 " [LOAD_SECONDS]\n";
    return 2;
  }
  std::optional<Memory> memory;
  if (count == 5) memory.emplace(std::chrono::duration<double>(atof(arguments[4])));
  Master master(sidecar, arguments[1], arguments[2], memory);
  http::Server server(arguments[3]);
  for (;;) {
    master.Follow();
    master.Apply();
    server.ServeFor(kFollowInterval, [&](const auto& request) { return master.Serve(request); });
  }
}
