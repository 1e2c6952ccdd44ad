/*
 * `durability: OnReply`: stands between the clients and the master, and passes bytes on. A reply is
 * held back until everything that the master had written when it sent the reply is in the bucket.
 *
 * The sidecar starts it with the listening socket and a connection to itself, and knows what is
 * durable. With each question, this program remembers what the file system says about the master's
 * files. While that stays the same, the master has written nothing since, and replies need no
 * question.
 *
 * Every connection to a client is set to end with a reset. So no client takes half of a reply for
 * all of it, however this program ends.
 *
 * To the sidecar, each line is the number of a question, "finishing", "alive", "refused: REASON" if
 * a connection to the master failed, "+PORT" and "-PORT" if one from that port begins and ends, or a
 * message to log.
 * From the sidecar, each message is a list of strings that end in 0, with an empty one at its end:
 * "finish", "check", or the number of the question that it answers and for how many milliseconds this
 * member stays primary, and then the paths of the master's files if another barrier would only
 * compare them. A '+' before a path means that the file only grows.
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
  /* What each connection may still hold beyond the limit of all. */
  FULL_BUFFER_BYTES = 1 << 14,
  /* Of replies that wait for the bucket or a slow client: of one connection, and of all. */
  HELD_BYTES_MAX = 1 << 20,
  ALL_HELD_BYTES_MAX = 64 << 20,
  /* After so many held bytes, memory is given back. */
  TRIM_BYTES = 8 << 20,
  /* Questions without an answer. */
  QUESTIONS_MAX = 16,
  FILES_MAX = 32,
  ADDRESSES_MAX = 8,
  /*
   * The first piece of a reply asks at once. The next ones of a long reply share a question after
   * this time, or once there are so many bytes.
   */
  GATHER_MS = 10,
  GATHER_BYTES = 1 << 18,
  /* After a pause this long the next piece begins a new reply, as when a master sends events. */
  SILENCE_MS = 100,
  /*
   * How long running requests may take before a planned stop. Some masters would wait for their
   * clients until they are killed, so then the connections end.
   */
  FINISH_MS = 500,
  ACCEPT_PAUSE_MS = 1000,
  REFUSAL_PAUSE_MS = 1000,
  /*
   * After this time, an idle client gets a TCP keepalive probe. The master only sees our connection,
   * so it can't find out that a client's machine is lost.
   */
  KEEP_ALIVE_S = 60,
  /* How often clients that read nothing are looked for. */
  SWEEP_MS = 500,
  /* While memory or connections are short, such a client gets only this part of its time. */
  CROWDED_DIVISOR = 15,
};

#define NEVER INT64_MAX
/* The question of a piece that came in this round. */
#define UNKNOWN UINT64_MAX

struct connection;

struct side {
  int file;
  uint32_t events;
  struct connection *connection;
};

/* A part of a reply, or its end. */
struct piece {
  struct piece *next;
  enum { BYTES, END, RESET } type;
  /* It may be delivered once this question is answered. */
  uint64_t question;
  size_t size, sent;
  char bytes[];
};

struct connection {
  struct connection *next, *previous, *next_fresh;
  struct side client, master;
  struct piece *first, *last, *first_new;
  size_t held, gathered;
  /* What the master has not accepted yet. */
  char *request;
  size_t request_size, request_sent;
  int64_t piece_ms;
  /* Since when the client has taken no byte of a reply that is durable; 0: none waits for it. */
  int64_t unread_ms;
  /* When it was accepted; 0: the client has sent something. */
  int64_t silent_ms;
  int address;
  /* The local port of the connection to the master; 0: there is none. */
  int port;
  char is_connected, is_fresh, is_requested, is_closed;
  /* A write has reported that the master sent a reset. After that, a read only shows an end. */
  char is_reset;
  /* The client, the master, or this program for the client has sent its last byte. */
  char client_ended, master_ended, replies_ended;
};

/* What the file system says about a file. All zeros if there is none. */
struct mark {
  uint64_t device, inode, size;
  int64_t seconds, nanoseconds;
};

struct marks {
  struct mark files[FILES_MAX];
  /* A later change may leave them as they are. */
  int are_vague;
};

struct question {
  struct marks marks;
  uint64_t list;
  int64_t ms;
};

static int epoll;
static struct side listener = {.file = LISTENER}, sidecar = {.file = SIDECAR};
static struct connection connections = {.next = &connections, .previous = &connections};
static struct connection *fresh, *closed;
static int count, count_max;
static size_t all_held;
static char buffer[BUFFER_BYTES];

static struct sockaddr_storage addresses[ADDRESSES_MAX];
static int address_count;

static struct question questions[QUESTIONS_MAX];
static uint64_t asked, answered;
/* When to ask the next question. */
static int64_t ask_ms = NEVER;

/* The paths of the master's files, and the number of this list. */
static char paths[BUFFER_BYTES];
static size_t paths_size;
static uint64_t list;
/* Everything that the master had written when its files had these marks is durable. */
static struct marks durable;
static int64_t durable_until_ms;

static int64_t finish_ms = NEVER, accept_ms = NEVER, sweep_ms = NEVER;
static int64_t unread_ms_max;
/* Before a planned stop: no more requests are passed on; the requests of clients are dropped. */
static int is_finishing, is_finished;
/* No refusal is reported before this time. */
static int64_t refusal_ms;
static int is_crowded;
static int is_trimmed = 1;

/* Goes on while the machine is suspended, like the sidecar's clock. */
static int64_t now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_BOOTTIME, &now);
  return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

static void tell(const char *text) {
  /* If the sidecar is gone, this program has no purpose. */
  if (send(SIDECAR, text, strlen(text), MSG_NOSIGNAL) < 0) _exit(1);
}

static void tell_error(const char *text, int error) {
  char line[200];
  snprintf(line, sizeof line, "%s: %s\n", text, strerror(error));
  tell(line);
}

/* A side that waits for nothing isn't watched: epoll would report its end again and again. */
static void watch(struct side *side, uint32_t events) {
  if (side->file < 0 || side->events == events) return;
  struct epoll_event event = {.events = events, .data.ptr = side};
  const int change = !events ? EPOLL_CTL_DEL : side->events ? EPOLL_CTL_MOD : EPOLL_CTL_ADD;
  if (epoll_ctl(epoll, change, side->file, &event) < 0) {
    tell_error("Can't watch a connection", errno);
    _exit(1);
  }
  side->events = events;
}

static int is_deliverable(const struct connection *c) {
  return c->first && c->first->question <= answered;
}

/* What to wait for, in the connection's present state. */
static void update(struct connection *c) {
  if (c->is_closed) return;
  uint32_t client = is_deliverable(c) ? EPOLLOUT : 0, master = 0;
  const int has_request = c->request_sent < c->request_size;
  if (c->master.file < 0 || is_finished) {
    /* The client's bytes are dropped. Unread, they would hide that it disconnects. */
    if (!c->client_ended) client |= EPOLLIN;
  } else if (c->is_connected && !has_request && !c->client_ended && !is_finishing) {
    client |= EPOLLIN;
  }
  if (!c->is_connected || has_request) master |= EPOLLOUT;
  const int is_full =
      c->held >= HELD_BYTES_MAX || (c->held > 0 && all_held >= ALL_HELD_BYTES_MAX);
  if (c->is_connected && !c->master_ended && !is_full) master |= EPOLLIN;
  watch(&c->client, client);
  watch(&c->master, master);
}

static void close_side(struct side *side) {
  if (side->file >= 0) close(side->file);
  side->file = -1;
  side->events = 0;
}

/* So that the sidecar doesn't take this connection for that of a client. */
static void tell_port(char sign, int port) {
  char line[16];
  snprintf(line, sizeof line, "%c%d\n", sign, port);
  if (port != 0) tell(line);
}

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

/* Its memory is needed until the end of the round. */
static void end_connection(struct connection *c) {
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
  count--;
}

static void add_piece(struct connection *c, int type, const char *bytes, size_t size) {
  struct piece *piece = malloc(sizeof *piece + size);
  if (!piece) {
    end_connection(c);
    return;
  }
  *piece = (struct piece){.type = type, .question = UNKNOWN, .size = size};
  if (size > 0) memcpy(piece->bytes, bytes, size);
  if (c->first)
    c->last->next = piece;
  else
    c->first = piece;
  c->last = piece;
  c->held += sizeof *piece + size;
  all_held += sizeof *piece + size;
  if (c->is_fresh) return;
  c->is_fresh = 1;
  c->first_new = piece;
  c->next_fresh = fresh;
  fresh = c;
}

/* Sends the replies that are durable. */
static void deliver(struct connection *c) {
  while (!c->is_closed && is_deliverable(c)) {
    struct piece *piece = c->first;
    if (piece->type == BYTES) {
      const ssize_t sent = send(c->client.file, piece->bytes + piece->sent,
                                piece->size - piece->sent, MSG_NOSIGNAL);
      if (sent < 0 && errno != EAGAIN && errno != EINTR) {
        end_connection(c);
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
      end_connection(c);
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
  if (c->client_ended && c->replies_ended) end_connection(c);
  update(c);
}

static void send_request(struct connection *c, const char *bytes, size_t size) {
  ssize_t sent = send(c->master.file, bytes, size, MSG_NOSIGNAL);
  /* If the master accepts nothing any more, what it has sent shows why. */
  if (sent < 0) {
    const int is_broken = errno != EAGAIN && errno != EINTR;
    /* EPIPE: the master had sent its end before. */
    if (is_broken && errno != EPIPE) c->is_reset = 1;
    /* Otherwise a client that only writes never learns that the master has closed. */
    if (is_broken && c->replies_ended) {
      end_connection(c);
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
      end_connection(c);
      return;
    }
    c->request_size = size - sent;
    memcpy(c->request, bytes + sent, c->request_size);
  }
}

static void receive_request(struct connection *c) {
  const ssize_t size = recv(c->client.file, buffer, sizeof buffer, 0);
  if (size < 0) {
    if (errno != EAGAIN && errno != EINTR) end_connection(c);
    return;
  }
  const int is_passed_on = c->master.file >= 0 && !is_finished;
  if (size == 0) {
    c->client_ended = 1;
    if (is_passed_on) shutdown(c->master.file, SHUT_WR);
    if (c->replies_ended) end_connection(c);
  } else if (is_passed_on) {
    c->is_requested = 1;
    c->silent_ms = 0;
    send_request(c, buffer, size);
  }
}

static void receive_reply(struct connection *c) {
  const size_t room = all_held < ALL_HELD_BYTES_MAX ? sizeof buffer : FULL_BUFFER_BYTES;
  const ssize_t size = recv(c->master.file, buffer, room, 0);
  if (size > 0) {
    add_piece(c, BYTES, buffer, size);
    return;
  }
  if (size < 0 && (errno == EAGAIN || errno == EINTR)) return;
  c->master_ended = 1;
  /* The end of a connection can be a part of the reply. */
  if (size < 0 || c->is_reset)
    add_piece(c, RESET, 0, 0);
  /* During a planned stop, it can also mean that the master gave up or never got the request. */
  else if (!is_finishing)
    add_piece(c, END, 0, 0);
}

/* Tries the next addresses of the master. */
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
  end_connection(c);
}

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

static int is_before(int64_t ms, int64_t limit_ms) { return ms && ms <= limit_ms; }

/*
 * The master may have closed a connection long ago, and its client hasn't noticed. Or a client
 * doesn't use its connection.
 */
static void make_room(void) {
  const int64_t limit_ms = now_ms() - unread_ms_max / CROWDED_DIVISOR;
  for (struct connection *c = connections.previous; c != &connections; c = c->previous) {
    if (c->replies_ended || is_before(c->unread_ms, limit_ms) || is_before(c->silent_ms, limit_ms)) {
      end_connection(c);
      return;
    }
  }
}

/* Resets the clients that have read nothing for too long. */
static void sweep(void) {
  const int64_t now = now_ms();
  const int is_short = all_held >= ALL_HELD_BYTES_MAX;
  const int64_t limit_ms = now - unread_ms_max / (is_short ? CROWDED_DIVISOR : 1);
  int ended = 0;
  sweep_ms = NEVER;
  for (struct connection *c = connections.next, *next; c != &connections; c = next) {
    next = c->next;
    /* epoll reports room only after a slow client has read a large part of the kernel's buffer. */
    if (c->unread_ms) deliver(c);
    if (c->is_closed || !is_before(c->unread_ms, limit_ms)) continue;
    end_connection(c);
    ended = 1;
  }
  if (ended) tell("Reset clients that don't read their replies\n");
}

static void accept_client(void) {
  const int file = accept4(LISTENER, 0, 0, SOCK_NONBLOCK | SOCK_CLOEXEC);
  if (file < 0) {
    if (errno != EMFILE && errno != ENFILE && errno != ENOBUFS && errno != ENOMEM) return;
    tell_error("Can't accept clients", errno);
    accept_ms = now_ms() + ACCEPT_PAUSE_MS;
    watch(&listener, 0);
    return;
  }
  const struct linger linger = {1, 0};
  const int on = 1, idle = KEEP_ALIVE_S, interval = 1;
  setsockopt(file, SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
  setsockopt(file, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
  setsockopt(file, IPPROTO_TCP, TCP_KEEPIDLE, &idle, sizeof idle);
  setsockopt(file, IPPROTO_TCP, TCP_KEEPINTVL, &interval, sizeof interval);
  setsockopt(file, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  if (count >= count_max) make_room();
  struct connection *c = count < count_max ? calloc(1, sizeof *c) : 0;
  if (!c) {
    if (!is_crowded) tell("Refused a client: too many are connected already\n");
    is_crowded = 1;
    close(file);
    return;
  }
  if (count < count_max / 2) is_crowded = 0;
  c->client = (struct side){file, 0, c};
  c->master = (struct side){-1, 0, c};
  c->silent_ms = now_ms();
  c->next = connections.next;
  c->previous = &connections;
  c->next->previous = c->previous->next = c;
  count++;
  if (!is_finishing) connect_master(c, 0);
  update(c);
}

/*
 * Writes what the file system says about the master's files now. The size shows each write to a file
 * that only grows. Other changes show in their time, which the kernel rounds down to its last tick,
 * and some file systems to whole seconds.
 */
static void measure(struct marks *marks) {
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

/* Has the master written nothing since everything was durable? */
static int is_unchanged(void) {
  struct marks marks;
  if (durable_until_ms <= now_ms()) return 0;
  measure(&marks);
  return memcmp(marks.files, durable.files, sizeof marks.files) == 0;
}

static void ask(void) {
  char line[24];
  struct question *question = &questions[++asked % QUESTIONS_MAX];
  measure(&question->marks);
  question->list = list;
  question->ms = now_ms();
  ask_ms = NEVER;
  snprintf(line, sizeof line, "%llu\n", (unsigned long long)asked);
  tell(line);
}

/* Delivers the replies of this round, or decides which question they wait for. */
static void hold_replies(void) {
  if (!fresh) return;
  const int is_durable = is_unchanged();
  const int64_t now = now_ms();
  for (struct connection *c = fresh; c; c = c->next_fresh) {
    c->is_fresh = 0;
    if (c->is_closed) continue;
    for (struct piece *piece = c->first_new; piece; piece = piece->next) {
      piece->question = is_durable ? 0 : asked + 1;
      c->gathered += piece->size;
    }
    if (!is_durable) {
      const int begins = c->is_requested || now - c->piece_ms > SILENCE_MS;
      /* At its limit it reads nothing more that could share the question. */
      const int is_full = c->gathered >= GATHER_BYTES || all_held >= ALL_HELD_BYTES_MAX;
      const int64_t ms = begins || is_full ? now : now + GATHER_MS;
      if (ms < ask_ms) ask_ms = ms;
      if (ms == now) c->gathered = 0;
    }
    c->is_requested = 0;
    c->piece_ms = now;
    deliver(c);
  }
  fresh = 0;
}

/* Before a planned stop of the master. */
static void finish(void) {
  is_finishing = 1;
  tell("finishing\n");
  finish_ms = now_ms() + FINISH_MS;
  for (struct connection *c = connections.next; c != &connections; c = c->next) update(c);
}

static void end_requests(void) {
  is_finished = 1;
  finish_ms = NEVER;
  for (struct connection *c = connections.next; c != &connections; c = c->next) {
    char next;
    /* The master must not take a part of a request for all of it. */
    if (c->request || recv(c->client.file, &next, 1, MSG_PEEK) > 0)
      close_master(c);
    else if (c->is_connected)
      shutdown(c->master.file, SHUT_WR);
    update(c);
  }
}

/* `files`: the paths, as in `paths`. */
static void answer(uint64_t number, int64_t ms, const char *files, size_t size) {
  if (number <= answered || number > asked) return;
  answered = number;
  const struct question *question = &questions[number % QUESTIONS_MAX];
  int files_count = 0;
  for (size_t i = 0; i < size; i++) files_count += files[i] == 0;
  const int is_known = size > 0 && size <= sizeof paths && files_count <= FILES_MAX;
  if (is_known && (size != paths_size || memcmp(files, paths, size) != 0)) {
    memcpy(paths, files, size);
    paths_size = size;
    list++;
    durable_until_ms = 0;
  } else if (is_known && question->list == list && !question->marks.are_vague) {
    durable = question->marks;
    durable_until_ms = question->ms + ms;
  }
  for (struct connection *c = connections.next, *next; c != &connections; c = next) {
    next = c->next;
    if (is_deliverable(c)) deliver(c);
  }
}

static void listen_to_sidecar(void) {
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
    if (strcmp(message, "finish") == 0)
      finish();
    else if (strcmp(message, "check") == 0)
      tell("alive\n");
    else if (sscanf(message, "%llu %lld", &number, &ms) == 2)
      answer(number, ms, files, files < end ? end + 1 - files : 0);
    message = end + 2;
  }
  size -= message - text;
  memmove(text, message, size);
}

static void handle(struct side *side, uint32_t events) {
  struct connection *c = side->connection;
  /* Errors and the end show when it reads or writes. */
  if (events & (EPOLLERR | EPOLLHUP)) events |= EPOLLIN | EPOLLOUT;
  events &= side->events;
  if (side == &listener) {
    accept_client();
  } else if (side == &sidecar) {
    listen_to_sidecar();
  } else if (side == &c->client) {
    if (events & EPOLLIN) receive_request(c);
    if (!c->is_closed && events & EPOLLOUT) deliver(c);
    update(c);
  } else {
    if (!c->is_connected) {
      if (events) finish_connecting(c);
    } else {
      if (events & EPOLLOUT)
        send_request(c, c->request + c->request_sent, c->request_size - c->request_sent);
      if (!c->is_closed && events & EPOLLIN) receive_reply(c);
    }
    update(c);
  }
}

static int timeout(void) {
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
  if (sweep_ms <= now) sweep();
  if (accept_ms <= now) {
    accept_ms = NEVER;
    watch(&listener, EPOLLIN);
  }
  if (ask_ms <= now && asked - answered < QUESTIONS_MAX) ask();
}

/*
 * Arguments: the largest number of clients, for how many milliseconds a client may read nothing,
 * the port of the master, and its addresses.
 */
int main(int argument_count, char **arguments) {
  /* The sidecar only wants to know whether this machine can execute it. */
  if (argument_count < 4) return 0;
  count_max = atoi(arguments[1]);
  unread_ms_max = atoi(arguments[2]);
  struct rlimit files;
  if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
    files.rlim_cur = files.rlim_max;
    setrlimit(RLIMIT_NOFILE, &files);
    /* Two for each client. Without a free one it could not accept a client to make room for. */
    if (files.rlim_max < 2 * (rlim_t)count_max + 16) count_max = ((int)files.rlim_max - 16) / 2;
  }
  /*
   * It ends with the sidecar, also if it is stopped at that time, and not before: these signals may be
   * sent to all processes of a group or service, and then the sidecar stops the master first.
   */
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  for (int i = 0; i < 3; i++) signal((int[]){SIGINT, SIGTERM, SIGHUP}[i], SIG_IGN);
  const in_port_t port = htons((uint16_t)atoi(arguments[3]));
  for (int i = 4; i < argument_count && address_count < ADDRESSES_MAX; i++) {
    struct sockaddr_in *four = (struct sockaddr_in *)&addresses[address_count];
    struct sockaddr_in6 *six = (struct sockaddr_in6 *)&addresses[address_count];
    if (inet_pton(AF_INET, arguments[i], &four->sin_addr) == 1)
      *four = (struct sockaddr_in){AF_INET, port, four->sin_addr, {0}};
    else if (inet_pton(AF_INET6, arguments[i], &six->sin6_addr) == 1)
      *six = (struct sockaddr_in6){AF_INET6, port, 0, six->sin6_addr, 0};
    else
      continue;
    address_count++;
  }
  epoll = epoll_create1(EPOLL_CLOEXEC);
  fcntl(LISTENER, F_SETFL, O_NONBLOCK);
  watch(&listener, EPOLLIN);
  watch(&sidecar, EPOLLIN);
  for (;;) {
    struct epoll_event ready[256];
    const int ready_count = epoll_wait(epoll, ready, 256, timeout());
    for (int i = 0; i < ready_count; i++) handle(ready[i].data.ptr, ready[i].events);
    hold_replies();
    run_timers();
    for (struct connection *c = closed, *next; c; c = next) {
      next = c->next;
      free(c);
    }
    closed = 0;
#ifdef __GLIBC__
    /* One small block at the end of the heap would keep all of it. */
    if (all_held > TRIM_BYTES) is_trimmed = 0;
    if (all_held == 0 && !is_trimmed) is_trimmed = malloc_trim(0) >= 0;
#endif
  }
}
