// As much HTTP and JSON as the example needs. A real master uses its libraries.
#pragma once
#include <arpa/inet.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <chrono>
#include <cstring>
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

  // Answers one request after the other until `time` has passed.
  template <typename Handler>
  void ServeFor(std::chrono::milliseconds time, Handler handle) {
    using namespace std::chrono;
    const auto end = steady_clock::now() + time;
    pollfd waiting{listener_, POLLIN, 0};
    while (time.count() > 0 && poll(&waiting, 1, time.count()) > 0) {
      const int connection = accept(listener_, nullptr, nullptr);
      Request request;
      std::string head;
      if (Receive(connection, 1, head, request.body)) {
        std::istringstream(head) >> request.method >> request.path;
        const Response response = handle(request);
        Send(connection, "HTTP/1.1 " + std::to_string(response.status) + " ", response.body);
      }
      close(connection);
      time = duration_cast<milliseconds>(end - steady_clock::now());
    }
  }

 private:
  const int listener_;
};

}  // namespace http
