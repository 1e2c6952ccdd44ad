// A master for any number of databases: `shaped-master --dir DIR --port PORT`.
//
// It opens each directory `DIR/db*`, and answers `SET KEY VALUE` in the protocol of Redis, with one
// thread for each connection. The hash of the key selects the database. It takes the flags of
// Kvrocks, so the benchmarks can start it in the place of that server.
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <rocksdb/db.h>
#include <unistd.h>

#include <filesystem>
#include <sstream>
#include <thread>

using Words = std::vector<std::string>;

// Returns the words of the next line, or none once the client has left.
static Words ReadLine(FILE* client) {
  char line[1024];
  Words words;
  if (fgets(line, sizeof line, client) == nullptr) return words;
  std::istringstream text(line);
  for (std::string word; text >> word;) words.push_back(word);
  return words;
}

// A command is one line, or `*COUNT` and two lines for each word: its length, and the word.
static Words ReadCommand(FILE* client) {
  const Words first = ReadLine(client);
  if (first.empty() || first[0][0] != '*') return first;
  Words words;
  for (int left = atoi(first[0].c_str() + 1); left > 0; left--) {
    ReadLine(client);
    for (const std::string& word : ReadLine(client)) words.push_back(word);
  }
  return words;
}

static void Serve(const std::vector<rocksdb::DB*>& dbs, int connection) {
  FILE* client = fdopen(connection, "r");
  for (Words words = ReadCommand(client); words.size() == 3; words = ReadCommand(client)) {
    rocksdb::DB* db = dbs[std::hash<std::string>()(words[1]) % dbs.size()];
    const rocksdb::Status status = db->Put({}, words[1], words[2]);
    const std::string reply = status.ok() ? "+OK\r\n" : "-" + status.ToString() + "\r\n";
    if (send(connection, reply.data(), reply.size(), MSG_NOSIGNAL) < 0) break;
  }
  fclose(client);
}

static int Fail(const std::string& reason) {
  fprintf(stderr, "shaped-master: %s\n", reason.c_str());
  return 1;
}

int main(int argc, char** argv) {
  if (argc < 5) return Fail("usage: shaped-master --dir DIR --port PORT");
  rocksdb::Options options;
  // A compaction would merge the tiny tables, and many machines let a process open fewer files.
  options.disable_auto_compactions = true;
  options.max_open_files = 1000;
  std::vector<rocksdb::DB*> dbs;
  for (const auto& entry : std::filesystem::directory_iterator(argv[2])) {
    if (entry.path().filename().string().rfind("db", 0) != 0) continue;
    const rocksdb::Status status = rocksdb::DB::Open(options, entry.path(), &dbs.emplace_back());
    if (!status.ok()) return Fail(status.ToString());
  }
  if (dbs.empty()) return Fail("the directory has no database");

  const int listener = socket(AF_INET, SOCK_STREAM, 0);
  const int on = 1;
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  const sockaddr_in address{AF_INET, htons(atoi(argv[4])), {htonl(INADDR_LOOPBACK)}, {}};
  if (bind(listener, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0 || listen(listener, 128) != 0) {
    return Fail(std::string("can't listen on the port ") + argv[4]);
  }
  for (int connection; (connection = accept(listener, nullptr, nullptr)) >= 0;) {
    std::thread(Serve, dbs, connection).detach();
  }
  return Fail("can't accept a connection");
}
