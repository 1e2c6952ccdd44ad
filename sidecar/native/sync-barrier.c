/*
 * Preloaded into the master. It asks the sidecar two kinds of questions.
 *
 * `durability: OnSync`: may this sync return? fsync and fdatasync of RocksDB's WAL and MANIFEST
 * return only when everything that was written before is in the bucket.
 *
 * `gate: HoldProcess`: may this process start? It waits before `main` until its member is primary.
 * METAMASTER_HOLD has the sidecar's socket. Programs that the process starts later don't ask again.
 *
 * METAMASTER_SYNC has the sidecar's socket and the directories of the databases, one per line. A
 * directory that ends in '/' stands for all files below it, such as a binlog in the data directory.
 * The sidecar knows which of them are replicated.
 *
 * Each question opens one connection, sends the path of the file, and waits for one byte. With no
 * connection kept open, threads, forks and processes that close all their files are safe. A
 * connection costs far less than a put.
 *
 * A sync never fails because of the sidecar: RocksDB would become read-only. It retries until it
 * succeeds or the process is killed. A sidecar that stops kills its master.
 *
 * The code calls no libc function except __errno_location: the same file works with glibc and musl,
 * and the constructor runs before libc is ready.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <time.h>

enum { PATH_BYTES = 4096, REQUEST_BYTES = 2 * PATH_BYTES, ENVIRONMENT_BYTES = 1 << 20 };
/* Linux allows no more open files by default. Only pages that are used take memory. */
enum { DESCRIPTORS = 1 << 20 };
/* Fields of /proc/self/stat. */
enum { ENVIRONMENT_START = 50, ENVIRONMENT_END = 51 };

static struct sockaddr_un syncs = {.sun_family = AF_UNIX};
/* Strings that end in 0, one after the other. Both pointers are null without METAMASTER_SYNC. */
static const char *directories, *directories_end;
static struct sockaddr_un starts = {.sun_family = AF_UNIX};

extern int *__errno_location(void);

static long call6(long number, long a, long b, long c, long d, long e, long f) {
#if defined(__x86_64__)
  long result;
  register long r10 __asm__("r10") = d, r8 __asm__("r8") = e, r9 __asm__("r9") = f;
  __asm__ volatile("syscall"
                   : "=a"(result)
                   : "a"(number), "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8), "r"(r9)
                   : "rcx", "r11", "memory");
  return result;
#elif defined(__aarch64__)
  register long x8 __asm__("x8") = number, x0 __asm__("x0") = a, x1 __asm__("x1") = b;
  register long x2 __asm__("x2") = c, x3 __asm__("x3") = d, x4 __asm__("x4") = e;
  register long x5 __asm__("x5") = f;
  __asm__ volatile("svc 0"
                   : "+r"(x0)
                   : "r"(x8), "r"(x1), "r"(x2), "r"(x3), "r"(x4), "r"(x5)
                   : "memory");
  return x0;
#else
#error "Only amd64 and arm64 are supported."
#endif
}

/* A system call. Returns -errno, unlike libc. */
#define CALL(number, a, b, c, d) call6(number, (long)(a), (long)(b), (long)(c), (long)(d), 0, 0)

static long length(const char *text) {
  long size = 0;
  while (text[size]) size++;
  return size;
}

/* The rest of `text` after the prefix `start`; null if `text` doesn't start with it. */
static const char *after(const char *text, const char *start) {
  while (*start)
    if (*text++ != *start++) return 0;
  return text;
}

/* False if the path of the socket is too long. */
static int set_address(struct sockaddr_un *address, const char *path) {
  const long size = length(path);
  if (size >= (long)sizeof address->sun_path) return 0;
  for (long i = 0; i < size; i++) address->sun_path[i] = path[i];
  return 1;
}

static void read_directories(char *value) {
  char *end = value;
  for (; *end; end++)
    if (*end == '\n') *end = 0;
  for (const char *line = value; line < end; line += length(line) + 1)
    if (length(line) >= PATH_BYTES) return;
  if (!set_address(&syncs, value)) return;
  directories = value + length(value) + 1;
  directories_end = end;
}

/* Connects to the sidecar and sends the question. Returns the connection, or a negative number. */
static long ask(const struct sockaddr_un *address, const char *question, long size) {
  const long connection = CALL(SYS_socket, AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, 0);
  if (connection < 0) return connection;
  if (CALL(SYS_connect, connection, address, sizeof *address, 0) == 0 &&
      CALL(SYS_sendto, connection, question, size, MSG_NOSIGNAL) == size)
    return connection;
  CALL(SYS_close, connection, 0, 0, 0);
  return -1;
}

/* Waits for the answer, one byte. The sidecar sends it only for a yes. */
static int is_confirmed(long connection) {
  char byte;
  long got;
  if (connection < 0) return 0;
  do got = CALL(SYS_recvfrom, connection, &byte, 1, 0);
  while (got == -EINTR);
  CALL(SYS_close, connection, 0, 0, 0);
  return got == 1;
}

/* Asks again until the sidecar confirms. `connection` has the first question. */
static void wait_for(const struct sockaddr_un *address, const char *question, long size,
                     long connection) {
  for (long ms = 5; !is_confirmed(connection); ms = ms < 500 ? ms * 2 : ms) {
    const struct timespec pause = {ms / 1000, ms % 1000 * 1000000};
    CALL(SYS_nanosleep, &pause, 0, 0, 0);
    connection = ask(address, question, size);
  }
}

/* Writes the digits of a number that isn't negative. Returns the position behind them. */
static char *write_number(char *at, long number) {
  char digits[20];
  int count = 0;
  do digits[count++] = (char)('0' + number % 10);
  while ((number /= 10) > 0);
  while (count > 0) *at++ = digits[--count];
  *at = 0;
  return at;
}

/* The path of an open file. Read at each sync, because RocksDB renames recycled WALs. */
static long path_of(long file, char path[PATH_BYTES]) {
  /* Not /proc/self: that is empty once the main thread has exited. */
  const char *files = "/proc/thread-self/fd/";
  char link[64];
  long start = 0;
  for (; files[start]; start++) link[start] = files[start];
  write_number(link + start, file);
  const long size = CALL(SYS_readlinkat, AT_FDCWD, link, path, PATH_BYTES - 1);
  path[size > 0 ? size : 0] = 0;
  return size;
}

/* The rest of `name` after a WAL's name; null if it doesn't start with one. */
static const char *after_wal(const char *name) {
  const char *at = name;
  while (*at >= '0' && *at <= '9') at++;
  return at > name ? after(at, ".log") : 0;
}

/* The rest of `name` after a MANIFEST's name; null if it doesn't start with one. */
static const char *after_manifest(const char *name) {
  const char *at = after(name, "MANIFEST-");
  while (at && *at >= '0' && *at <= '9') at++;
  return at;
}

enum kind {
  /* Not replicated, or a table. */
  OTHER,
  /*
   * An extra file, or the directory of a database, whose sync makes a new CURRENT or OPTIONS
   * durable. On btrfs RocksDB syncs these two files instead.
   */
  REPLICATED,
  WAL_OR_MANIFEST,
  /*
   * A WAL or MANIFEST that was removed while the master has it open. Its writes may reach no
   * bucket, so the sidecar must decide.
   */
  REMOVED
};

/* `name` is relative to the directory of a database. The kernel appends " (deleted)" to it. */
static enum kind kind_of(const char *name) {
  const char *rest = after_wal(name) ? after_wal(name) : after_manifest(name);
  /* Not any suffix: a master may download 000012.log.part while no barrier can succeed. */
  if (rest) return !*rest ? WAL_OR_MANIFEST : after(rest, " (deleted)") ? REMOVED : OTHER;
  return *name == 0 || after(name, "CURRENT") || after(name, "OPTIONS-") ? REPLICATED : OTHER;
}

/*
 * True if this descriptor was synced as a WAL or MANIFEST before, and still has that file. Its path
 * can't tell that after a move. Inodes are reused at once, so the time of creation counts too.
 */
static int was_wal_or_manifest(int file, int is_now) {
  static unsigned long known[DESCRIPTORS];
  struct statx status;
  if (file >= DESCRIPTORS || (!is_now && !known[file])) return 0;
  if (call6(SYS_statx, file, (long)"", AT_EMPTY_PATH, STATX_INO | STATX_BTIME, (long)&status, 0))
    return 0;
  if (!(status.stx_mask & STATX_BTIME)) return 0;
  const unsigned long born = status.stx_btime.tv_sec * 1000000000ul + status.stx_btime.tv_nsec;
  const unsigned long identity = (status.stx_ino << 32 | status.stx_ino >> 32) ^ born;
  if (is_now) known[file] = identity;
  return known[file] == identity;
}

/* The real path of a directory, without a final slash. */
static void resolve(const char *directory, char path[PATH_BYTES]) {
  const long folder = CALL(SYS_openat, AT_FDCWD, directory, O_PATH | O_DIRECTORY | O_CLOEXEC, 0);
  if (folder >= 0) {
    path_of(folder, path);
    CALL(SYS_close, folder, 0, 0, 0);
    return;
  }
  /* This process may have too many files open. The sidecar has resolved its links already. */
  long size = length(directory);
  for (long i = 0; i < size; i++) path[i] = directory[i];
  while (size > 0 && path[size - 1] == '/') size--;
  path[size] = 0;
}

/*
 * Writes the question about a replicated file into `request`: its path, with the directory's name
 * in the sidecar, because this process may see it through other links or mounts. Returns the number
 * of bytes including the final 0; 0 for any other file.
 */
static long request_for(const char *path, char request[REQUEST_BYTES], enum kind *kind) {
  char resolved[PATH_BYTES];
  for (const char *known = directories; known < directories_end; known += length(known) + 1) {
    resolve(known, resolved);
    const char *name = *resolved ? after(path, resolved) : 0;
    if (!name || (*name && *name++ != '/')) continue;
    const int takes_all = known[length(known) - 1] == '/' && *name;
    *kind = takes_all ? REPLICATED : kind_of(name);
    if (*kind == OTHER) continue;
    long bytes = 0;
    for (const char *from = known; *from; from++) request[bytes++] = *from;
    request[bytes++] = '/';
    for (; *name; name++) request[bytes++] = *name;
    request[bytes++] = 0;
    return bytes;
  }
  return 0;
}

struct range {
  char *start, *end;
};

/* The environment's address is from /proc, because libc may not have `environ` yet. */
static struct range find_environment(void) {
  char text[2048];
  const long file = CALL(SYS_openat, AT_FDCWD, "/proc/self/stat", O_RDONLY | O_CLOEXEC, 0);
  if (file < 0) return (struct range){0, 0};
  const long size = CALL(SYS_read, file, text, sizeof text - 1, 0);
  CALL(SYS_close, file, 0, 0, 0);
  const char *at = text + (size > 0 ? size : 0);
  /* The name in parentheses may contain spaces. */
  while (at > text && *at != ')') at--;
  unsigned long field[2] = {0, 0};
  text[size > 0 ? size : 0] = 0;
  for (int number = 2; *at && number <= ENVIRONMENT_END; at++) {
    if (*at == ' ')
      number++;
    else if (number >= ENVIRONMENT_START && *at >= '0' && *at <= '9')
      field[number - ENVIRONMENT_START] = field[number - ENVIRONMENT_START] * 10 + (*at - '0');
  }
  return (struct range){(char *)field[0], (char *)field[1]};
}

/* Empties METAMASTER_HOLD in this process, and so in all that it starts. */
static void forget_hold(void) {
  const struct range environment = find_environment();
  for (char *line = environment.start; line < environment.end; line += length(line) + 1) {
    const char *value = after(line, "METAMASTER_HOLD=");
    if (value) {
      line[value - line] = 0;
      return;
    }
  }
}

static void wait_for_start(void) {
  char question[24];
  const long size = write_number(question, CALL(SYS_getpid, 0, 0, 0, 0)) - question + 1;
  wait_for(&starts, question, size, ask(&starts, question, size));
  forget_hold();
}

/* The program may change its environment later. Returns the number of bytes. */
static long copy_environment(char copy[ENVIRONMENT_BYTES]) {
  const long file = CALL(SYS_openat, AT_FDCWD, "/proc/self/environ", O_RDONLY | O_CLOEXEC, 0);
  long size = 0, got;
  if (file >= 0) {
    while ((got = CALL(SYS_read, file, copy + size, ENVIRONMENT_BYTES - 1 - size, 0)) > 0)
      size += got;
    CALL(SYS_close, file, 0, 0, 0);
    return size;
  }
  /* A program with file capabilities can't open /proc/self/environ. */
  const struct range environment = find_environment();
  for (const char *at = environment.start; at < environment.end && size < ENVIRONMENT_BYTES - 1;)
    copy[size++] = *at++;
  return size;
}

/* /etc/ld.so.preload also loads the library into `su`, which must not trust its environment. */
static int is_setuid(void) {
  return CALL(SYS_getuid, 0, 0, 0, 0) != CALL(SYS_geteuid, 0, 0, 0, 0) ||
         CALL(SYS_getgid, 0, 0, 0, 0) != CALL(SYS_getegid, 0, 0, 0, 0);
}

__attribute__((constructor)) static void on_load(void) {
  static char environment[ENVIRONMENT_BYTES];
  if (is_setuid()) return;
  const long size = copy_environment(environment);
  for (char *line = environment, *next; line < environment + size; line = next) {
    next = line + length(line) + 1;
    const char *directories_value = after(line, "METAMASTER_SYNC=");
    const char *hold = after(line, "METAMASTER_HOLD=");
    if (directories_value) read_directories(line + (directories_value - line));
    if (hold) set_address(&starts, hold);
  }
  if (starts.sun_path[0]) wait_for_start();
}

/* Like `request_for`. The question "/" names no file, and waits for a barrier. */
static long question_for(int file, char request[REQUEST_BYTES]) {
  char path[PATH_BYTES];
  enum kind kind = OTHER;
  if (!directories || file < 0) return 0;
  const long size = path_of(file, path) > 0 ? request_for(path, request, &kind) : 0;
  const int was = was_wal_or_manifest(file, kind == WAL_OR_MANIFEST);
  if (kind == WAL_OR_MANIFEST || (kind != REMOVED && !was)) return size;
  request[0] = '/';
  request[1] = 0;
  return 2;
}

/* `number` is the system call, SYS_fsync or SYS_fdatasync. */
static int sync_and_wait(int file, long number) {
  char request[REQUEST_BYTES];
  const long size = question_for(file, request);
  const long connection = size > 0 ? ask(&syncs, request, size) : -1;
  /* The disk syncs while the sidecar uploads. */
  const long result = CALL(number, file, 0, 0, 0);
  if (result < 0) {
    if (connection >= 0) CALL(SYS_close, connection, 0, 0, 0);
    *__errno_location() = (int)-result;
    return -1;
  }
  if (size == 0) return 0;
  wait_for(&syncs, request, size, connection);
  return 0;
}

int fsync(int file) { return sync_and_wait(file, SYS_fsync); }
int fdatasync(int file) { return sync_and_wait(file, SYS_fdatasync); }
