// A key-value master for `gate: RoleAware`. It writes on the primary, and serves reads from a
// RocksDB secondary instance on standbys. See docs/guides/hot-standby.md.
//
//   g++ -std=c++17 -o standby-reads main.cc -lrocksdb
//   standby-reads DATABASE SCRATCH_DIRECTORY [HOST:]PORT
//
//   GET /kv/KEY    PUT /kv/KEY    POST /flush    POST /compact
//
// It has one thread, so no request runs while the database is closed or opened.
#include "replicated.h"

// Executes a request on the open database.
http::Response Run(rocksdb::DB& db, const http::Request& request) {
  const auto& [method, path, body] = request;
  const bool is_row = path.rfind("/kv/", 0) == 0;
  std::string value;
  Status status;
  if (is_row && method == "GET") status = db.Get({}, "row/" + path.substr(4), &value);
  else if (is_row && method == "PUT") status = db.Put({}, "row/" + path.substr(4), body);
  else if (method == "POST" && path == "/flush") status = db.Flush({});
  else if (method == "POST" && path == "/compact") status = db.CompactRange({}, {}, {});
  else return {400, "Use GET /kv/KEY, PUT /kv/KEY, POST /flush or POST /compact.\n"};
  if (status.ok()) return {200, value};
  return {status.IsNotFound() ? 404 : 500, status.ToString() + "\n"};
}

http::Response Serve(Replicated& rows, const http::Request& request) {
  if (!rows.db()) return {503, "The database is closed. Try another member.\n"};
  if (request.method != "GET" && !rows.IsWritable()) return {409, "This is not the primary.\n"};
  return Run(*rows.db(), request);
}

int main(int count, char** arguments) {
  const char* sidecar = getenv("METAMASTER_URL");
  if (count != 4 || sidecar == nullptr) {
    std::cerr << "Usage: metamaster run -- standby-reads DATABASE SCRATCH_DIRECTORY [HOST:]PORT\n";
    return 2;
  }
  Replicated rows(sidecar, arguments[1], arguments[2]);
  http::Server server(arguments[3]);
  const auto serve = [&](const auto& request) { return Serve(rows, request); };
  // A read on the primary can see a row that is not durable yet, so it waits like a write.
  const auto confirm = [&] { return !rows.IsWritable() || Barrier(sidecar); };
  for (;;) {
    rows.Follow();
    server.ServeFor(kFollowInterval, serve, confirm);
  }
}
