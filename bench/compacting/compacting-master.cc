// A master that compacts and ingests on command.
//
// `compacting-master --db=DIR --table-bytes=N --fill=TABLES` creates a database of random bytes.
// `compacting-master --db=DIR --table-bytes=N --port=PORT` serves these requests:
//
//   PUT /kv/KEY           writes the body, and answers after a barrier
//   PUT /ingest/KEY       the same with a table that has only this row
//   POST /compact         rewrites all tables, and answers without a barrier. The body may limit
//                         that to so many bytes a second.
//   POST /checkpoint      makes a RocksDB checkpoint in DIR-checkpoint, and answers after a barrier
//   GET /list?after=KEY   the next rows without those of --fill, like examples/kv-master
#include <rocksdb/db.h>
#include <rocksdb/listener.h>
#include <rocksdb/sst_file_writer.h>
#include <rocksdb/utilities/checkpoint.h>
#include <signal.h>

#include <atomic>
#include <random>
#include <thread>

#include "../../e2e/rocksdb/master/network.h"
#include "../../e2e/rocksdb/master/rows.h"

namespace {

// How long a compaction needs for each table, in microseconds.
std::atomic<int64_t> table_us{0};

struct Pacer : rocksdb::EventListener {
  void OnTableFileCreationStarted(const rocksdb::TableFileCreationBriefInfo& table) override {
    if (table.reason == rocksdb::TableFileCreationReason::kCompaction)
      std::this_thread::sleep_for(std::chrono::microseconds(table_us));
  }
};

constexpr size_t kFillValueBytes = 4000;
// The keys of --fill sort before this key, and those of clients after it.
constexpr char kFirstClientKey[] = "g";
constexpr int kRowsPerList = 10000;

rocksdb::DB* db;

template <typename AddRows>
void Ingest(AddRows add_rows) {
  const std::string path = db->GetName() + "/../../ingested.sst";
  rocksdb::SstFileWriter table(rocksdb::EnvOptions(), db->GetOptions());
  Check(table.Open(path), "table writer");
  add_rows(table);
  Check(table.Finish(), "table writer");
  rocksdb::IngestExternalFileOptions options;
  options.move_files = true;
  options.write_global_seqno = false;
  Check(db->IngestExternalFile({path}, options), "ingest");
}

void Fill(uint64_t tables, uint64_t table_bytes) {
  std::mt19937_64 random;
  uint64_t words[kFillValueBytes / 8];
  for (uint64_t index = 0, row = 0; index < tables; index++) {
    Ingest([&](rocksdb::SstFileWriter& table) {
      for (uint64_t bytes = 0; bytes < table_bytes; bytes += sizeof words) {
        for (uint64_t& word : words) word = random();
        Check(table.Put(Key('f', row++), {reinterpret_cast<const char*>(words), sizeof words}), "table writer");
      }
    });
  }
}

// Keys and values must need no escapes in JSON.
std::string List(const std::string& after) {
  std::string rows;
  std::unique_ptr<rocksdb::Iterator> it(db->NewIterator({}));
  it->Seek(std::max<std::string>(after + '\0', kFirstClientKey));
  for (int count = 0; it->Valid() && count < kRowsPerList; it->Next(), count++)
    rows += (count == 0 ? "[\"" : ",[\"") + it->key().ToString() + "\",\"" + it->value().ToString() + "\"]";
  Check(it->status(), "list");
  return "{\"rows\":[" + rows + "]}";
}

// Returns false if the request fails.
bool Handle(const std::string& path, const std::string& body, Barrier& barrier, std::string* answer) {
  const std::string key = path.substr(path.find_last_of("/=") + 1);
  if (path.rfind("/list", 0) == 0) {
    *answer = List(key);
    return true;
  }
  if (path == "/compact") {
    rocksdb::CompactRangeOptions options;
    options.bottommost_level_compaction = rocksdb::BottommostLevelCompaction::kForceOptimized;
    if (!body.empty()) table_us = 1e6 * db->GetOptions().target_file_size_base / std::stod(body);
    Check(db->CompactRange(options, nullptr, nullptr), "compact");
    table_us = 0;
    return true;
  }
  if (path.rfind("/ingest/", 0) == 0) {
    Ingest([&](rocksdb::SstFileWriter& table) { Check(table.Put(key, body), "table writer"); });
  } else if (path.rfind("/kv/", 0) == 0) {
    Check(db->Put({}, key, body), "put");
  } else if (path == "/checkpoint") {
    rocksdb::Checkpoint* checkpoint;
    Check(rocksdb::Checkpoint::Create(db, &checkpoint), "checkpoint");
    Check(checkpoint->CreateCheckpoint(db->GetName() + "-checkpoint"), "checkpoint");
    delete checkpoint;
  } else {
    return false;
  }
  return barrier.Wait(answer);
}

void Serve(int fd, const std::string& barrier_url) {
  Barrier barrier(barrier_url);
  FILE* in = fdopen(fd, "r");
  char line[1024], path[1024];
  while (fgets(line, sizeof line, in) != nullptr && sscanf(line, "%*s %s", path) == 1) {
    std::string body, answer;
    while (fgets(line, sizeof line, in) != nullptr && line[0] != '\r')
      if (strncasecmp(line, "content-length:", 15) == 0) body.resize(atol(line + 15));
    if (fread(body.data(), 1, body.size(), in) != body.size()) break;
    const std::string status = Handle(path, body, barrier, &answer) ? "200 OK" : "503 Service Unavailable";
    const std::string response = "HTTP/1.1 " + status + "\r\nContent-Length: " + std::to_string(answer.size()) + "\r\n\r\n" + answer;
    if (send(fd, response.data(), response.size(), MSG_NOSIGNAL) < 0) break;
  }
  fclose(in);
}

int Listen(int port, const std::string& barrier_url) {
  const int listener = socket(AF_INET, SOCK_STREAM, 0);
  const int one = 1;
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
  const sockaddr_in address{AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}, {}};
  if (bind(listener, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0 || listen(listener, 64) != 0) {
    perror("listen");
    return 69;
  }
  for (;;) {
    const int fd = accept(listener, nullptr, nullptr);
    if (fd >= 0) std::thread(Serve, fd, barrier_url).detach();
  }
}

}  // namespace

int main(int argc, char** argv) {
  const Flags flags = Flags::Parse(argc, argv, {"db", "table-bytes", "fill", "port"});
  const char* sidecar = getenv("METAMASTER_URL");
  if (!flags.Has("db") || !flags.Has("table-bytes") || (!flags.Has("fill") && sidecar == nullptr)) {
    fprintf(stderr, "usage: compacting-master --db=DIR --table-bytes=N (--fill=TABLES | --port=PORT, with METAMASTER_URL)\n");
    return 64;
  }
  signal(SIGTERM, [](int) { _exit(0); });
  rocksdb::Options options;
  options.create_if_missing = true;
  options.listeners.push_back(std::make_shared<Pacer>());
  options.compression = rocksdb::kNoCompression;
  options.level_compaction_dynamic_level_bytes = true;
  options.target_file_size_base = flags.Number("table-bytes", 0);
  Check(rocksdb::DB::Open(options, flags.Text("db"), &db), "open");
  if (!flags.Has("fill")) return Listen(static_cast<int>(flags.Number("port", 0)), std::string(sidecar) + "/v1/barrier");
  Fill(flags.Number("fill", 0), options.target_file_size_base);
  Check(db->Close(), "close");
  delete db;
}
