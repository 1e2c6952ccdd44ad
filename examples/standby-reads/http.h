// As much HTTP and JSON as the example needs. A real master uses its libraries.
#pragma once
#include <arpa/inet.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <chrono>
#include <cstring>
#include <map>
#include <sstream>
#include <string>

namespace http {

struct Request {
  std::string method, path, body;
};

struct Response {
  // The HTTP status, or 0 if no response arrived.
  int status;
  std::string body;
};

inline sockaddr_in Loopback(int port) {
  return {AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}, {}};
}

// Sends a request or a response, and ignores errors.
inline void Send(int connection, const std::string& first_line, const std::string& body) {
  const std::string text = first_line + "\r\nHost: 127.0.0.1\r\nConnection: close\r\n" +
                           "Content-Length: " + std::to_string(body.size()) + "\r\n\r\n" + body;
  send(connection, text.data(), text.size(), MSG_NOSIGNAL);
}

// Reads a request or a response into `head` and `body`. Returns false if it is incomplete.
inline bool Receive(int connection, int seconds, std::string& head, std::string& body) {
  const timeval timeout{seconds, 0};
  setsockopt(connection, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
  std::string text;
  char bytes[4096];
  for (ssize_t size; (size = recv(connection, bytes, sizeof bytes, 0)) > 0;) {
    const size_t end = text.append(bytes, size).find("\r\n\r\n");
    if (end == std::string::npos) continue;
    head = text.substr(0, end);
    body = text.substr(end + 4);
    const char* length = strcasestr(head.c_str(), "\ncontent-length:");
    if (!length || body.size() >= strtoul(strchr(length, ':') + 1, nullptr, 10)) return true;
  }
  return false;
}

// Sends a request to 127.0.0.1 at the port of `url`, and returns the response. `request` is a
// method and a path, and `seconds` is the timeout of each read.
inline Response Call(const std::string& url, const std::string& request, int seconds) {
  const sockaddr_in address = Loopback(atoi(url.substr(url.rfind(':') + 1).c_str()));
  const int connection = socket(AF_INET, SOCK_STREAM, 0);
  Response response{0, ""};
  std::string head;
  if (connect(connection, reinterpret_cast<const sockaddr*>(&address), sizeof address) == 0) {
    Send(connection, request + " HTTP/1.1", "");
    if (Receive(connection, seconds, head, response.body)) {
      std::istringstream(head) >> head >> response.status;
    }
  }
  close(connection);
  return response;
}

// Returns the value of a field, or "" if it is missing. The value must have no commas or escapes.
inline std::string JsonField(const std::string& json, const std::string& name) {
  const size_t at = json.find("\"" + name + "\":");
  if (at == std::string::npos) return "";
  const size_t start = json.find_first_not_of(" \"", at + name.size() + 3);
  return json.substr(start, json.find_first_of("\",}", start) - start);
}

class Server {
 public:
  // Starts listening, or exits. `where` is a port on 127.0.0.1, or an IPv4 address and a port.
  explicit Server(const std::string& where) : listener_(socket(AF_INET, SOCK_STREAM, 0)) {
    const size_t colon = where.find(':');
    sockaddr_in address = Loopback(atoi(where.substr(colon + 1).c_str()));
    if (colon != std::string::npos) inet_aton(where.substr(0, colon).c_str(), &address.sin_addr);
    const int on = 1;
    setsockopt(listener_, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (bind(listener_, reinterpret_cast<const sockaddr*>(&address), sizeof address) < 0 ||
        listen(listener_, SOMAXCONN) < 0) {
      perror(("Can't listen on " + where).c_str());
      exit(1);
    }
  }

  // Answers requests until `time` has passed. It calls `handle` for each waiting request, and then
  // `confirm` once, so that they share a barrier. If that returns false, all of them fail.
  template <typename Handler, typename Confirm>
  void ServeFor(std::chrono::milliseconds time, Handler handle, Confirm confirm) {
    using namespace std::chrono;
    const auto end = steady_clock::now() + time;
    while (time.count() > 0 && HasWaiting(time)) {
      std::map<int, Response> responses;
      do {
        const int connection = accept(listener_, nullptr, nullptr);
        responses[connection] = Respond(connection, handle);
      } while (responses.size() < kBatchMax && steady_clock::now() < end && HasWaiting({}));

      const bool confirmed = confirm();
      for (auto& [connection, response] : responses) {
        if (!confirmed) response = {503, "A write may or may not be durable.\n"};
        Send(connection, "HTTP/1.1 " + std::to_string(response.status) + " ", response.body);
        close(connection);
      }
      time = duration_cast<milliseconds>(end - steady_clock::now());
    }
  }

 private:
  static constexpr size_t kBatchMax = 256;

  // Waits up to `time` for a connection, and returns whether there is one.
  bool HasWaiting(std::chrono::milliseconds time) const {
    pollfd waiting{listener_, POLLIN, 0};
    return poll(&waiting, 1, time.count()) > 0;
  }

  template <typename Handler>
  static Response Respond(int connection, Handler handle) {
    Request request;
    std::string head;
    if (!Receive(connection, 1, head, request.body)) return {400, "The request is incomplete.\n"};
    std::istringstream(head) >> request.method >> request.path;
    return handle(request);
  }

  const int listener_;
};

}  // namespace http
