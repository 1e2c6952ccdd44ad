// A key-value master with a journal and a slow start. With `gate: RoleAware` it is a hot standby,
// and takes over without that start. See docs/guides/hot-standby.md.
//
//   g++ -std=c++17 -o hot-standby main.cc -lrocksdb -lpthread
//
//   GET /kv/KEY    PUT /kv/KEY
//
// It keeps these directories in the data directory:
//
//   journal/       a RocksDB with the numbered changes
//   checkpoints/   a RocksDB checkpoint of the state, which replaces the older part of the journal
//   state/         a RocksDB with the rows. A hot standby builds its own, so it is in `exclude`.
#include <future>
#include <optional>

#include "../standby-reads/replicated.h"
#include "flags.h"
#include "state.h"

using Clock = std::chrono::steady_clock;

// A long replay is cut into steps, so that the master keeps asking for its role.
constexpr std::chrono::seconds kReplayStep{1};

class Master {
 public:
  explicit Master(const Flags& flags)
      : flags_(flags),
        journal_(flags.sidecar, flags.data / "journal", flags.scratch),
        state_(flags.data / "state", flags.data / "checkpoints") {}

  // Follows the role, and brings the state up to date. The steps are the same in every role, so a
  // standby that becomes primary only reopens the journal and applies its last entries.
  void Step() {
    journal_.Follow(/*loading=*/!loaded_);
    current_ = false;
    if (!journal_.db()) return;
    if (!restored_at_) Restore();
    if (!restored_at_ || Clock::now() < *restored_at_) return;
    current_ = Replay();
    if (current_) loaded_ = true;
    if (current_ && journal_.IsWritable()) Compact();
  }

  // Handles a client's request. A standby serves reads, which may be stale.
  http::Response Serve(const http::Request& request) {
    const auto& [method, path, body] = request;
    const bool is_write = method == "PUT";
    if (path.rfind("/kv/", 0) != 0) return {400, "Use GET /kv/KEY or PUT /kv/KEY.\n"};
    if (!current_) return {503, "The state is being loaded. Try another member.\n"};
    if (is_write && !journal_.IsWritable()) return {409, "This is not the primary.\n"};

    std::string value;
    const std::string key = path.substr(4);
    const Status status = is_write ? Append(key + " " + body) : state_.Get(key, &value);
    if (status.ok()) return {200, value};
    return {status.IsNotFound() ? 404 : 500, status.ToString() + "\n"};
  }

  // Returns whether the replies so far may be sent. On the primary, it waits for a barrier.
  bool Confirm() const {
    return !journal_.IsWritable() || !flags_.barrier || Barrier(flags_.sidecar);
  }

 private:
  // Loads the newest checkpoint. The delay stands for the time that a large checkpoint takes.
  void Restore() {
    if (!check_(state_.Restore())) return;
    std::cerr << "Restoring the state at entry " + std::to_string(state_.applied()) + ".\n";
    checkpointed_ = state_.applied();
    restored_at_ = Clock::now() + flags_.restore_time;
  }

  // Applies the journal's new entries. Returns true if the state then has all of them.
  bool Replay() {
    const Clock::time_point deadline = Clock::now() + kReplayStep;
    const std::unique_ptr<rocksdb::Iterator> entry(journal_.db()->NewIterator({}));
    for (entry->Seek(NameOf(state_.applied() + 1)); entry->Valid(); entry->Next()) {
      if (entry->key() != NameOf(state_.applied() + 1)) {
        std::cerr << "The primary has trimmed entries that this master still needs.\n";
        restored_at_.reset();
        loaded_ = false;
        return false;
      }
      if (Clock::now() > deadline || !check_(state_.Apply(entry->value().ToString()))) return false;
    }
    return check_(entry->status());
  }

  // Writes an entry to the journal, and applies it. After a failure, the next step replays it.
  Status Append(const std::string& entry) {
    Status status = journal_.db()->Put({}, NameOf(state_.applied() + 1), entry);
    if (status.ok()) status = state_.Apply(entry);
    current_ = status.ok();
    return status;
  }

  // Starts a checkpoint when one is due, and trims the journal once that checkpoint is durable.
  void Compact() {
    if (checkpoint_.valid()) {
      if (checkpoint_.wait_for(std::chrono::seconds(0)) != std::future_status::ready) return;
      if (check_(checkpoint_.get())) Trim();
    } else if (IsCheckpointDue()) {
      checkpointed_ = state_.applied();
      checkpoint_ = std::async(std::launch::async, &Master::Checkpoint, this, checkpointed_);
    }
  }

  // Returns whether enough entries follow the newest checkpoint, which may be another primary's.
  bool IsCheckpointDue() {
    if (state_.applied() < checkpointed_ + flags_.checkpoint_entries) return false;
    checkpointed_ = std::max(checkpointed_, state_.NewestCheckpoint());
    return state_.applied() >= checkpointed_ + flags_.checkpoint_entries;
  }

  // Creates a checkpoint, and waits until it is durable. It runs in a thread of its own.
  Status Checkpoint(uint64_t index) const {
    const Status status = state_.StageCheckpoint(index);
    if (!status.ok()) return status;
    // Writes would wait for the upload if the checkpoint got its final name sooner.
    if (!WaitForUpload()) return Status::Aborted("The barrier failed");
    state_.PublishCheckpoint(index);
    state_.RemoveCheckpointsBefore(index);
    return status;
  }

  // Returns true once the staged checkpoint is durable, however long that takes.
  bool WaitForUpload() const {
    for (;;) {
      const int status = http::Call(flags_.sidecar, "POST /v1/barrier?staged=true", 60).status;
      if (status != 504) return status == 200;
    }
  }

  // Deletes the entries that the checkpoint contains, except the newest, which a standby may still
  // need. At least one stays, so that a standby can tell a trimmed journal from an idle one.
  void Trim() {
    const uint64_t first = checkpointed_ - std::min(checkpointed_, flags_.keep_entries);
    rocksdb::DB& journal = *journal_.db();
    if (check_(journal.DeleteRange({}, journal.DefaultColumnFamily(), NameOf(0), NameOf(first)))) {
      std::cerr << "Trimmed the journal before entry " + std::to_string(first) + ".\n";
    }
  }

  const Flags flags_;
  Replicated journal_;
  State state_;
  // When the restore ends. It is empty while a restore is needed.
  std::optional<Clock::time_point> restored_at_;
  // Whether the state has caught up with the journal since the restore, and in the last step.
  bool loaded_ = false, current_ = false;
  // The index of the newest checkpoint, and the result of that checkpoint while it runs.
  uint64_t checkpointed_ = 0;
  std::future<Status> checkpoint_;
  ErrorLogger check_;
};

int main(int count, char** arguments) {
  const Flags flags = ParseFlags(count, arguments);
  Master master(flags);
  http::Server server(flags.listen);
  const auto serve = [&](const auto& request) { return master.Serve(request); };
  for (;;) {
    master.Step();
    server.ServeFor(kFollowInterval, serve, [&] { return master.Confirm(); });
  }
}
