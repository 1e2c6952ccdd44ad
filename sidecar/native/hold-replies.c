/*
 * The TCP proxy of `durability: OnReply`. It forwards bytes between the clients and the master, and
 * holds each reply back until everything that the master had written by then is durable.
 *
 * The sidecar starts this program with the listening socket and a connection to itself. To learn
 * when a reply may pass, the proxy sends the sidecar a numbered "question". The sidecar runs a
 * barrier and then answers, which releases all replies that arrived before that question.
 *
 * Replies to reads should not wait for the sidecar. So with each question the proxy records the
 * "marks" of the master's files: their inodes, sizes and change times. While the files still have
 * the marks of an answered question, the master has written nothing since, and replies pass at
 * once.
 *
 * Every client socket is set to close with a TCP reset by default. So a client never mistakes a
 * truncated reply for a complete one, even if this program is killed.
 *
 * The proxy sends the sidecar these lines:
 * - "NUMBER": a question.
 * - "finishing" and "alive": the answers to "finish" and "check".
 * - "refused: REASON": a connection to the master has failed.
 * - "+PORT" and "-PORT": a connection from this local port to the master was opened or closed.
 * - Any other line is a message to log.
 *
 * Each message from the sidecar is a list of NUL-terminated strings that ends with an empty one:
 * - "finish": stop forwarding requests, because the master is about to be stopped.
 * - "check": show that this program still responds.
 * - "NUMBER MS": the answer to a question, and for how many milliseconds this member is sure to
 *   stay primary. If the answer may be reused, the paths of the files to compare follow. A '+'
 *   before a path means that the file only grows.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#ifdef __GLIBC__
#include <malloc.h>
#endif
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

/* File descriptors from the sidecar. */
enum { LISTENER = 3, SIDECAR = 4 };

enum {
  BUFFER_BYTES = 1 << 16,
  /* The size of one read from the master once ALL_HELD_BYTES_MAX is reached. */
  FULL_BUFFER_BYTES = 1 << 14,
  /* Limits on replies that wait for a barrier or a slow client: per connection, and in total. */
  HELD_BYTES_MAX = 1 << 20,
  ALL_HELD_BYTES_MAX = 64 << 20,
  /* After holding more than this, the proxy returns free memory to the system once it is idle. */
  TRIM_BYTES = 8 << 20,
  /* The most questions that may be unanswered at a time. */
  QUESTIONS_MAX = 16,
  FILES_MAX = 32,
  ADDRESSES_MAX = 8,
  /*
   * The first piece of a reply causes a question at once. Later pieces of a long reply share one
   * question, which is sent after GATHER_MS, or as soon as GATHER_BYTES have arrived.
   */
  GATHER_MS = 10,
  GATHER_BYTES = 1 << 18,
  /* After a pause this long the next piece begins a new reply, as when a master sends events. */
  SILENCE_MS = 100,
  /*
   * How long running requests may take before a planned stop. Then the proxy shuts down its
   * connections to the master, because some masters wait for their clients until they are killed.
   */
  FINISH_MS = 500,
  ACCEPT_PAUSE_MS = 1000,
  REFUSAL_PAUSE_MS = 1000,
  /*
   * After this time, an idle client gets a TCP keepalive probe. The master only sees our
   * connection, so it can't find out that a client's machine is lost.
   */
  KEEP_ALIVE_S = 60,
  /* How often the proxy looks for clients that don't read their replies. */
  SWEEP_MS = 500,
  /* When memory or connections run short, the timeout of such clients is divided by this. */
  CROWDED_DIVISOR = 15,
};

#define NEVER INT64_MAX
/* The question number of a new piece, until `hold_replies` assigns the real one. */
#define UNASSIGNED UINT64_MAX

struct connection;

/* A socket (-1 if closed), and the events for which epoll currently watches it. */
struct side {
  int file;
  uint32_t events;
  struct connection *connection;
};

/* The result of one read from the master: bytes of a reply, the end of the stream, or a reset. */
struct piece {
  struct piece *next;
  enum { BYTES, END, RESET } type;
  /* It may be delivered once this question is answered. */
  uint64_t question;
  size_t size, sent;
  char bytes[];
};

/* A client, together with the proxy's own connection to the master for that client. */
struct connection {
  struct connection *next, *previous, *next_fresh;
  struct side client, master;
  /* The queue of undelivered pieces. Those from `first_new` on have no question yet. */
  struct piece *first, *last, *first_new;
  /* The memory that the queue uses, and the bytes that count toward GATHER_BYTES. */
  size_t held, gathered;
  /* Bytes from the client that the master has not accepted yet. */
  char *request;
  size_t request_size, request_sent;
  /* When the last piece arrived. */
  int64_t piece_ms;
  /* Since when the client has read no byte of a deliverable reply, or 0 if no reply waits. */
  int64_t unread_ms;
  /* When the client was accepted, or 0 once it has sent something. */
  int64_t silent_ms;
  /* The index in `addresses` of the master's address that is being tried or used. */
  int address;
  /* The local port of the connection to the master, or 0 if there is no such connection. */
  int port;
  char is_connected, is_fresh, is_requested, is_closed;
  /* A send has reported the master's reset. A later read then looks like a normal end. */
  char is_reset;
  /* Which streams have ended: from the client, from the master, and to the client. */
  char client_ended, master_ended, replies_ended;
};

/* The identity, size and change time of a file. All zeros if the file doesn't exist. */
struct mark {
  uint64_t device, inode, size;
  int64_t seconds, nanoseconds;
};

struct marks {
  struct mark files[FILES_MAX];
  /* Set if a later write could leave these marks unchanged, so that they prove nothing. */
  int are_vague;
};

/* The state when a question was sent: the marks, the version of `paths`, and the time. */
struct question {
  struct marks marks;
  uint64_t paths_version;
  int64_t ms;
};

static int epoll;
static struct side listener = {.file = LISTENER}, sidecar = {.file = SIDECAR};
/* The head of the circular list of open connections, which has the newest first. */
static struct connection connections = {.next = &connections, .previous = &connections};
/* The connections that got new pieces, or were closed, in this iteration of the event loop. */
static struct connection *fresh, *closed;
static int client_count, clients_max;
static size_t all_held;
static char buffer[BUFFER_BYTES];

static struct sockaddr_storage addresses[ADDRESSES_MAX];
static int address_count;

static struct question questions[QUESTIONS_MAX];
/* The numbers of the last question that was sent, and of the last one that was answered. */
static uint64_t asked, answered;
/* When to ask the next question. */
static int64_t ask_ms = NEVER;

/* The NUL-terminated paths of the master's files, and a version that rises when they change. */
static char paths[BUFFER_BYTES];
static size_t paths_size;
static uint64_t paths_version;
/* Everything that the master had written when its files had these marks is durable. */
static struct marks durable_marks;
/* When those marks expire, because this member may no longer be primary. */
static int64_t durable_until_ms;

/*
 * When to shut down the connections to the master, to accept again, and to look for stalled
 * clients.
 */
static int64_t finish_ms = NEVER, accept_ms = NEVER, sweep_ms = NEVER;
static int64_t unread_ms_max;
/*
 * The two phases of a planned stop. First no more requests are read. After FINISH_MS, they are read
 * and discarded.
 */
static int is_finishing, is_finished;
/* No refusal is reported before this time. */
static int64_t refusal_ms;
static int is_crowded;
static int is_trimmed = 1;

/* Returns monotonic milliseconds. Like the sidecar's clock, it also counts a suspend. */
static int64_t now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_BOOTTIME, &now);
  return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

/* Sends text to the sidecar, or exits if that fails. */
static void tell_sidecar(const char *text) {
  /* If the sidecar is gone, this program has no purpose. */
  if (send(SIDECAR, text, strlen(text), MSG_NOSIGNAL) < 0) _exit(1);
}

static void tell_error(const char *text, int error) {
  char line[200];
  snprintf(line, sizeof line, "%s: %s\n", text, strerror(error));
  tell_sidecar(line);
}

/*
 * Sets the events for which epoll watches a socket, or exits if that fails. With no events it
 * removes the socket from epoll, which would otherwise report a hangup again and again.
 */
static void watch_socket(struct side *side, uint32_t events) {
  if (side->file < 0 || side->events == events) return;
  struct epoll_event event = {.events = events, .data.ptr = side};
  const int change = !events ? EPOLL_CTL_DEL : side->events ? EPOLL_CTL_MOD : EPOLL_CTL_ADD;
  if (epoll_ctl(epoll, change, side->file, &event) < 0) {
    tell_error("Can't watch a connection", errno);
    _exit(1);
  }
  side->events = events;
}

/* Returns whether the oldest queued piece may be sent to the client. */
static int is_deliverable(const struct connection *c) {
  return c->first && c->first->question <= answered;
}

/* Tells epoll what both sockets wait for in the connection's current state. */
static void update_watches(struct connection *c) {
  if (c->is_closed) return;

  uint32_t client = is_deliverable(c) ? EPOLLOUT : 0, master = 0;
  const int has_request = c->request_sent < c->request_size;
  if (c->master.file < 0 || is_finished) {
    /* Read and discard the client's bytes, because unread ones would hide a disconnect. */
    if (!c->client_ended) client |= EPOLLIN;
  } else if (c->is_connected && !has_request && !c->client_ended && !is_finishing) {
    client |= EPOLLIN;
  }

  if (!c->is_connected || has_request) master |= EPOLLOUT;
  const int is_full =
      c->held >= HELD_BYTES_MAX || (c->held > 0 && all_held >= ALL_HELD_BYTES_MAX);
  if (c->is_connected && !c->master_ended && !is_full) master |= EPOLLIN;

  watch_socket(&c->client, client);
  watch_socket(&c->master, master);
}

static void close_side(struct side *side) {
  if (side->file >= 0) close(side->file);
  side->file = -1;
  side->events = 0;
}

/*
 * Reports a local port as opened ('+') or closed ('-'), so that the sidecar doesn't mistake the
 * proxy's connection for a client that bypasses the proxy. Ignores port 0.
 */
static void tell_port(char sign, int port) {
  char line[16];
  snprintf(line, sizeof line, "%c%d\n", sign, port);
  if (port != 0) tell_sidecar(line);
}

/* Closes the socket to the master, and reports that to the sidecar. */
static void close_master(struct connection *c) {
  close_side(&c->master);
  tell_port('-', c->port);
  c->port = 0;
}

static void drop_request(struct connection *c) {
  free(c->request);
  c->request = 0;
  c->request_size = c->request_sent = 0;
}

/*
 * Closes both sockets and discards all queued data. The peers get a reset, unless both directions
 * have ended normally. The event loop frees the struct later, because events may still refer to it.
 */
static void close_connection(struct connection *c) {
  if (c->is_closed) return;
  c->is_closed = 1;

  if (c->client_ended && c->replies_ended) {
    const struct linger linger = {0, 0};
    setsockopt(c->client.file, SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
    setsockopt(c->master.file, SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
  }
  close_side(&c->client);
  close_master(c);

  drop_request(c);
  for (struct piece *piece = c->first, *next; piece; piece = next) {
    next = piece->next;
    free(piece);
  }
  all_held -= c->held;

  c->previous->next = c->next;
  c->next->previous = c->previous;
  c->next = closed;
  closed = c;
  client_count--;
}

/*
 * Queues a piece for the client, and lists the connection for `hold_replies`. Closes the connection
 * if there is no memory.
 */
static void add_piece(struct connection *c, int type, const char *bytes, size_t size) {
  struct piece *piece = malloc(sizeof *piece + size);
  if (!piece) {
    close_connection(c);
    return;
  }
  *piece = (struct piece){.type = type, .question = UNASSIGNED, .size = size};
  if (size > 0) memcpy(piece->bytes, bytes, size);

  if (c->first) {
    c->last->next = piece;
  } else {
    c->first = piece;
  }
  c->last = piece;
  c->held += sizeof *piece + size;
  all_held += sizeof *piece + size;

  if (c->is_fresh) return;
  c->is_fresh = 1;
  c->first_new = piece;
  c->next_fresh = fresh;
  fresh = c;
}

/*
 * Sends the client as many deliverable pieces as its socket takes. Closes the connection after an
 * error or a reset, or when both directions have ended.
 */
static void deliver(struct connection *c) {
  while (!c->is_closed && is_deliverable(c)) {
    struct piece *piece = c->first;
    if (piece->type == BYTES) {
      const ssize_t sent = send(c->client.file, piece->bytes + piece->sent,
                                piece->size - piece->sent, MSG_NOSIGNAL);
      if (sent < 0 && errno != EAGAIN && errno != EINTR) {
        close_connection(c);
        return;
      }
      if (sent > 0) {
        piece->sent += sent;
        c->unread_ms = 0;
      }
      if (piece->sent < piece->size) {
        if (!c->unread_ms) c->unread_ms = now_ms();
        if (sweep_ms == NEVER) sweep_ms = now_ms() + SWEEP_MS;
        break;
      }
    } else if (piece->type == RESET) {
      close_connection(c);
      return;
    } else {
      shutdown(c->client.file, SHUT_WR);
      c->replies_ended = 1;
    }

    c->first = piece->next;
    c->held -= sizeof *piece + piece->size;
    all_held -= sizeof *piece + piece->size;
    free(piece);
  }

  if (c->client_ended && c->replies_ended) close_connection(c);
  update_watches(c);
}

/*
 * Sends bytes to the master, and keeps what its socket doesn't take in `c->request`. `bytes` is
 * either new data or the unsent rest of `c->request`. May close the connection.
 */
static void send_request(struct connection *c, const char *bytes, size_t size) {
  ssize_t sent = send(c->master.file, bytes, size, MSG_NOSIGNAL);
  /* If the connection is broken, discard the bytes. The master's reply tells the client why. */
  if (sent < 0) {
    const int is_broken = errno != EAGAIN && errno != EINTR;
    /* EPIPE means that the master had ended its stream normally before. */
    if (is_broken && errno != EPIPE) c->is_reset = 1;
    /* Otherwise a client that only writes never learns that the master has closed. */
    if (is_broken && c->replies_ended) {
      close_connection(c);
      return;
    }
    sent = is_broken ? (ssize_t)size : 0;
  }

  if (bytes == c->request + c->request_sent) {
    c->request_sent += sent;
    if (c->request_sent < c->request_size) return;
    drop_request(c);
  } else if ((size_t)sent < size) {
    c->request = malloc(size - sent);
    if (!c->request) {
      close_connection(c);
      return;
    }
    c->request_size = size - sent;
    memcpy(c->request, bytes + sent, c->request_size);
  }
}

/*
 * Reads once from the client, and forwards the bytes or the end of the stream to the master.
 * Discards them if requests are no longer forwarded.
 */
static void receive_request(struct connection *c) {
  const ssize_t size = recv(c->client.file, buffer, sizeof buffer, 0);
  if (size < 0) {
    if (errno != EAGAIN && errno != EINTR) close_connection(c);
    return;
  }

  const int is_passed_on = c->master.file >= 0 && !is_finished;
  if (size == 0) {
    c->client_ended = 1;
    if (is_passed_on) shutdown(c->master.file, SHUT_WR);
    if (c->replies_ended) close_connection(c);
  } else if (is_passed_on) {
    c->is_requested = 1;
    c->silent_ms = 0;
    send_request(c, buffer, size);
  }
}

/* Reads once from the master, and queues the bytes, the end of the stream or the reset. */
static void receive_reply(struct connection *c) {
  const size_t size_max = all_held < ALL_HELD_BYTES_MAX ? sizeof buffer : FULL_BUFFER_BYTES;
  const ssize_t size = recv(c->master.file, buffer, size_max, 0);
  if (size > 0) {
    add_piece(c, BYTES, buffer, size);
    return;
  }
  if (size < 0 && (errno == EAGAIN || errno == EINTR)) return;

  c->master_ended = 1;
  /* The end of the stream can be part of a reply, so it is held, too. */
  if (size < 0 || c->is_reset) {
    add_piece(c, RESET, 0, 0);
  } else if (!is_finishing) {
    /* Not during a planned stop, when the master may have given up or never got the request. */
    add_piece(c, END, 0, 0);
  }
}

/*
 * Starts connecting to the master, trying its addresses from `c->address` on. If none is left, it
 * reports the last error to the sidecar and closes the client's connection.
 */
static void connect_master(struct connection *c, int error) {
  for (; c->address < address_count; c->address++) {
    const struct sockaddr *address = (struct sockaddr *)&addresses[c->address];
    const int on = 1;
    const int file = socket(address->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (file >= 0) {
      const struct linger linger = {1, 0};
      setsockopt(file, SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
      setsockopt(file, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
      if (connect(file, address, sizeof addresses[0]) == 0 || errno == EINPROGRESS) {
        /* IPv4 has the port in the same place. */
        struct sockaddr_in6 local = {0};
        getsockname(file, (struct sockaddr *)&local, &(socklen_t){sizeof local});
        c->master.file = file;
        c->port = ntohs(local.sin6_port);
        tell_port('+', c->port);
        return;
      }
    }
    error = errno;
    if (file >= 0) close(file);
  }

  if (now_ms() >= refusal_ms) {
    tell_error("refused", error);
    refusal_ms = now_ms() + REFUSAL_PAUSE_MS;
  }
  close_connection(c);
}

/* Completes a non-blocking connect to the master. If that has failed, tries the next address. */
static void finish_connecting(struct connection *c) {
  int error = 0;
  socklen_t size = sizeof error;
  getsockopt(c->master.file, SOL_SOCKET, SO_ERROR, &error, &size);
  if (error == 0) {
    c->is_connected = 1;
    if (is_finished) shutdown(c->master.file, SHUT_WR);
    return;
  }

  close_master(c);
  c->address++;
  connect_master(c, error);
}

/* Returns whether the time `ms` is set (not 0) and no later than `limit_ms`. */
static int is_set_before(int64_t ms, int64_t limit_ms) { return ms && ms <= limit_ms; }

/*
 * Closes the oldest idle connection, if there is one, so that a new client fits. A connection is
 * idle if the master has closed it, or if for a while its client has read no waiting reply or has
 * not sent its first byte.
 */
static void evict_idle_connection(void) {
  const int64_t limit_ms = now_ms() - unread_ms_max / CROWDED_DIVISOR;
  for (struct connection *c = connections.previous; c != &connections; c = c->previous) {
    if (c->replies_ended || is_set_before(c->unread_ms, limit_ms) ||
        is_set_before(c->silent_ms, limit_ms)) {
      close_connection(c);
      return;
    }
  }
}

/* Resets the clients that have read nothing for too long. */
static void reset_stalled_clients(void) {
  const int64_t now = now_ms();
  const int lacks_memory = all_held >= ALL_HELD_BYTES_MAX;
  const int64_t limit_ms = now - unread_ms_max / (lacks_memory ? CROWDED_DIVISOR : 1);
  int ended = 0;
  sweep_ms = NEVER;

  for (struct connection *c = connections.next, *next; c != &connections; c = next) {
    next = c->next;
    /* Try to send, because epoll reports nothing until much of the kernel's buffer is free. */
    if (c->unread_ms) deliver(c);
    if (c->is_closed || !is_set_before(c->unread_ms, limit_ms)) continue;
    close_connection(c);
    ended = 1;
  }
  if (ended) tell_sidecar("Reset clients that don't read their replies\n");
}

/*
 * Accepts one client, and starts connecting it to the master. At the connection limit, it evicts an
 * idle client or resets the new one. Pauses accepting if descriptors or memory have run out.
 */
static void accept_client(void) {
  const int file = accept4(LISTENER, 0, 0, SOCK_NONBLOCK | SOCK_CLOEXEC);
  if (file < 0) {
    if (errno != EMFILE && errno != ENFILE && errno != ENOBUFS && errno != ENOMEM) return;
    tell_error("Can't accept clients", errno);
    accept_ms = now_ms() + ACCEPT_PAUSE_MS;
    watch_socket(&listener, 0);
    return;
  }

  const struct linger linger = {1, 0};
  const int on = 1, idle = KEEP_ALIVE_S, interval = 1;
  setsockopt(file, SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
  setsockopt(file, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
  setsockopt(file, IPPROTO_TCP, TCP_KEEPIDLE, &idle, sizeof idle);
  setsockopt(file, IPPROTO_TCP, TCP_KEEPINTVL, &interval, sizeof interval);
  setsockopt(file, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);

  if (client_count >= clients_max) evict_idle_connection();
  struct connection *c = client_count < clients_max ? calloc(1, sizeof *c) : 0;
  if (!c) {
    if (!is_crowded) tell_sidecar("Refused a client: too many are connected already\n");
    is_crowded = 1;
    close(file);
    return;
  }
  if (client_count < clients_max / 2) is_crowded = 0;

  c->client = (struct side){file, 0, c};
  c->master = (struct side){-1, 0, c};
  c->silent_ms = now_ms();
  c->next = connections.next;
  c->previous = &connections;
  c->next->previous = c->previous->next = c;
  client_count++;
  if (!is_finishing) connect_master(c, 0);
  update_watches(c);
}

/*
 * Fills `marks` with the current state of the master's files.
 *
 * The size shows each write to a file that only grows. Other files rely on their change time, which
 * the kernel rounds down to its last tick, and some file systems to whole seconds. If a later write
 * could get the same time, the marks are flagged as vague.
 */
static void read_marks(struct marks *marks) {
  struct timespec tick;
  clock_gettime(CLOCK_REALTIME_COARSE, &tick);
  *marks = (struct marks){.are_vague = paths_size == 0};

  struct mark *mark = marks->files;
  for (const char *path = paths; path < paths + paths_size; path += strlen(path) + 1, mark++) {
    struct stat found;
    const int only_grows = *path == '+';
    if (stat(path + only_grows, &found) < 0) {
      if (errno != ENOENT && errno != ENOTDIR) marks->are_vague = 1;
      continue;
    }

    const struct timespec change = found.st_ctim;
    *mark = (struct mark){found.st_dev, found.st_ino, found.st_size, change.tv_sec, change.tv_nsec};
    const int is_older = change.tv_sec < tick.tv_sec ||
                         (change.tv_sec == tick.tv_sec && change.tv_nsec < tick.tv_nsec);
    if (!only_grows && (!is_older || change.tv_nsec == 0)) marks->are_vague = 1;
  }
}

/* Returns whether the master's files still have the marks of an answer that has not expired. */
static int are_files_unchanged(void) {
  struct marks marks;
  if (durable_until_ms <= now_ms()) return 0;
  read_marks(&marks);
  return memcmp(marks.files, durable_marks.files, sizeof marks.files) == 0;
}

/* Sends the sidecar the next question, and records the current marks of the files with it. */
static void send_question(void) {
  char line[24];
  struct question *question = &questions[++asked % QUESTIONS_MAX];
  read_marks(&question->marks);
  question->paths_version = paths_version;
  question->ms = now_ms();
  ask_ms = NEVER;
  snprintf(line, sizeof line, "%llu\n", (unsigned long long)asked);
  tell_sidecar(line);
}

/*
 * Handles the pieces that arrived in this iteration of the event loop. If the master's files are
 * unchanged, they need no barrier. Otherwise it assigns them to the next question, and schedules
 * it.
 */
static void hold_replies(void) {
  if (!fresh) return;
  const int is_durable = are_files_unchanged();
  const int64_t now = now_ms();
  for (struct connection *c = fresh; c; c = c->next_fresh) {
    c->is_fresh = 0;
    if (c->is_closed) continue;
    for (struct piece *piece = c->first_new; piece; piece = piece->next) {
      piece->question = is_durable ? 0 : asked + 1;
      c->gathered += piece->size;
    }

    if (!is_durable) {
      const int begins_reply = c->is_requested || now - c->piece_ms > SILENCE_MS;
      /* At the memory limit, nothing more is read that could share the question. */
      const int is_full = c->gathered >= GATHER_BYTES || all_held >= ALL_HELD_BYTES_MAX;
      const int64_t ms = begins_reply || is_full ? now : now + GATHER_MS;
      if (ms < ask_ms) ask_ms = ms;
      if (ms == now) c->gathered = 0;
    }

    c->is_requested = 0;
    c->piece_ms = now;
    deliver(c);
  }
  fresh = 0;
}

/* Begins a planned stop: stops reading requests, tells the sidecar, and starts FINISH_MS. */
static void begin_planned_stop(void) {
  is_finishing = 1;
  tell_sidecar("finishing\n");
  finish_ms = now_ms() + FINISH_MS;
  for (struct connection *c = connections.next; c != &connections; c = c->next) update_watches(c);
}

/* Completes a planned stop: ends the stream of requests on every connection to the master. */
static void end_requests(void) {
  is_finished = 1;
  finish_ms = NEVER;
  for (struct connection *c = connections.next; c != &connections; c = c->next) {
    char next;
    /* Reset if bytes remain, so that the master doesn't take a partial request for a whole one. */
    if (c->request || recv(c->client.file, &next, 1, MSG_PEEK) > 0) {
      close_master(c);
    } else if (c->is_connected) {
      shutdown(c->master.file, SHUT_WR);
    }
    update_watches(c);
  }
}

/*
 * Handles the sidecar's answer to question `number`, and delivers the replies that waited for it.
 * `files` has the format of `paths`, and replaces that list if it differs. Otherwise the question's
 * marks, if reliable, count as durable until `ms` milliseconds after the question was sent.
 */
static void handle_answer(uint64_t number, int64_t ms, const char *files, size_t size) {
  if (number <= answered || number > asked) return;
  answered = number;

  const struct question *question = &questions[number % QUESTIONS_MAX];
  int files_count = 0;
  for (size_t i = 0; i < size; i++) files_count += files[i] == 0;
  const int is_known = size > 0 && size <= sizeof paths && files_count <= FILES_MAX;
  if (is_known && (size != paths_size || memcmp(files, paths, size) != 0)) {
    memcpy(paths, files, size);
    paths_size = size;
    paths_version++;
    durable_until_ms = 0;
  } else if (is_known && question->paths_version == paths_version && !question->marks.are_vague) {
    durable_marks = question->marks;
    durable_until_ms = question->ms + ms;
  }

  for (struct connection *c = connections.next, *next; c != &connections; c = next) {
    next = c->next;
    if (is_deliverable(c)) deliver(c);
  }
}

/* Reads from the sidecar and handles each complete message. Exits if the sidecar is gone. */
static void receive_from_sidecar(void) {
  static char text[2 * BUFFER_BYTES];
  static size_t size;
  const ssize_t got = recv(SIDECAR, text + size, sizeof text - size, MSG_DONTWAIT);
  if (got == 0 || (got < 0 && errno != EAGAIN && errno != EINTR)) _exit(0);
  if (got > 0) size += got;

  char *message = text, *end;
  while ((end = memmem(message, text + size - message, "\0", 2))) {
    unsigned long long number;
    long long ms;
    const char *files = message + strlen(message) + 1;
    if (strcmp(message, "finish") == 0) {
      begin_planned_stop();
    } else if (strcmp(message, "check") == 0) {
      tell_sidecar("alive\n");
    } else if (sscanf(message, "%llu %lld", &number, &ms) == 2) {
      handle_answer(number, ms, files, files < end ? end + 1 - files : 0);
    }
    message = end + 2;
  }

  size -= message - text;
  memmove(text, message, size);
}

/* Handles the epoll events of one socket. */
static void handle_events(struct side *side, uint32_t events) {
  struct connection *c = side->connection;
  /* The next read or write reports an error or a hangup. */
  if (events & (EPOLLERR | EPOLLHUP)) events |= EPOLLIN | EPOLLOUT;
  events &= side->events;

  if (side == &listener) {
    accept_client();
  } else if (side == &sidecar) {
    receive_from_sidecar();
  } else if (side == &c->client) {
    if (events & EPOLLIN) receive_request(c);
    if (!c->is_closed && events & EPOLLOUT) deliver(c);
    update_watches(c);
  } else {
    if (!c->is_connected) {
      if (events) finish_connecting(c);
    } else {
      if (events & EPOLLOUT) {
        send_request(c, c->request + c->request_sent, c->request_size - c->request_sent);
      }
      if (!c->is_closed && events & EPOLLIN) receive_reply(c);
    }
    update_watches(c);
  }
}

/* Returns the milliseconds until the next timer is due, or -1 if no timer is set. */
static int next_timeout_ms(void) {
  int64_t next = finish_ms < accept_ms ? finish_ms : accept_ms;
  if (sweep_ms < next) next = sweep_ms;
  if (asked - answered < QUESTIONS_MAX && ask_ms < next) next = ask_ms;
  if (next == NEVER) return -1;
  const int64_t ms = next - now_ms();
  return ms > 0 ? (int)ms : 0;
}

static void run_timers(void) {
  if (finish_ms == NEVER && accept_ms == NEVER && ask_ms == NEVER && sweep_ms == NEVER) return;
  const int64_t now = now_ms();
  if (finish_ms <= now) end_requests();
  if (sweep_ms <= now) reset_stalled_clients();
  if (accept_ms <= now) {
    accept_ms = NEVER;
    watch_socket(&listener, EPOLLIN);
  }
  if (ask_ms <= now && asked - answered < QUESTIONS_MAX) send_question();
}

/*
 * Runs the event loop. The arguments are the maximum number of clients, for how many milliseconds a
 * client may leave a reply unread, the port of the master, and the master's IP addresses.
 */
int main(int argument_count, char **arguments) {
  /* The sidecar only wants to know whether this machine can execute it. */
  if (argument_count < 4) return 0;

  clients_max = atoi(arguments[1]);
  unread_ms_max = atoi(arguments[2]);

  struct rlimit files;
  if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
    files.rlim_cur = files.rlim_max;
    setrlimit(RLIMIT_NOFILE, &files);
    /* Each client needs two descriptors. Spare ones allow accepting a client before an eviction. */
    if (files.rlim_max < 2 * (rlim_t)clients_max + 16) clients_max = ((int)files.rlim_max - 16) / 2;
  }

  /*
   * Exit with the sidecar, even while suspended, but not before it. The ignored signals may be sent
   * to all processes of a group or service, and then the sidecar stops the master first.
   */
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  for (int i = 0; i < 3; i++) signal((int[]){SIGINT, SIGTERM, SIGHUP}[i], SIG_IGN);

  const in_port_t port = htons((uint16_t)atoi(arguments[3]));
  for (int i = 4; i < argument_count && address_count < ADDRESSES_MAX; i++) {
    struct sockaddr_in *ipv4 = (struct sockaddr_in *)&addresses[address_count];
    struct sockaddr_in6 *ipv6 = (struct sockaddr_in6 *)&addresses[address_count];
    if (inet_pton(AF_INET, arguments[i], &ipv4->sin_addr) == 1) {
      *ipv4 = (struct sockaddr_in){AF_INET, port, ipv4->sin_addr, {0}};
    } else if (inet_pton(AF_INET6, arguments[i], &ipv6->sin6_addr) == 1) {
      *ipv6 = (struct sockaddr_in6){AF_INET6, port, 0, ipv6->sin6_addr, 0};
    } else {
      continue;
    }
    address_count++;
  }

  epoll = epoll_create1(EPOLL_CLOEXEC);
  fcntl(LISTENER, F_SETFL, O_NONBLOCK);
  watch_socket(&listener, EPOLLIN);
  watch_socket(&sidecar, EPOLLIN);

  for (;;) {
    struct epoll_event ready[256];
    const int ready_count = epoll_wait(epoll, ready, 256, next_timeout_ms());
    for (int i = 0; i < ready_count; i++) handle_events(ready[i].data.ptr, ready[i].events);
    hold_replies();
    run_timers();

    for (struct connection *c = closed, *next; c; c = next) {
      next = c->next;
      free(c);
    }
    closed = 0;
#ifdef __GLIBC__
    /* Without a trim, one small block at the end of the heap keeps the whole heap allocated. */
    if (all_held > TRIM_BYTES) is_trimmed = 0;
    if (all_held == 0 && !is_trimmed) is_trimmed = malloc_trim(0) >= 0;
#endif
  }
}
