/*
 * Preloaded into the master. It asks the sidecar two kinds of questions.
 *
 * `durability: OnSync`: may this sync return? fsync and fdatasync of RocksDB's WAL and MANIFEST
 * return only when everything that was written before is in the bucket.
 *
 * `gate: HoldProcess`: may this process start? It waits before `main` until its member is primary.
 * METAMASTER_HOLD has the sidecar's socket. Programs that the process starts later don't ask again.
 *
 * A sync never fails because of the sidecar: RocksDB would become read-only. It retries until it
 * succeeds or the process is killed. A sidecar that stops kills its master.
 *
 * The code calls no libc function except __errno_location: the same file works with glibc and musl,
 * and the constructor runs before libc is ready.
 */
#define _GNU_SOURCE
#include "ask-sidecar.h"

enum { ENVIRONMENT_BYTES = 1 << 20 };
/* Fields of /proc/self/stat. */
enum { ENVIRONMENT_START = 50, ENVIRONMENT_END = 51 };

extern int *__errno_location(void);

static struct sockaddr_un starts = {.sun_family = AF_UNIX};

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

/* `number` is the system call, SYS_fsync or SYS_fdatasync. */
static int sync_and_wait(int file, long number) {
  char path[PATH_BYTES], request[REQUEST_BYTES];
  const int is_known = directories && file >= 0 && path_of(OWN_FILES, file, path) > 0;
  const long size = is_known ? request_for(path, request) : 0;
  const long connection = size > 0 ? ask(&syncs, request, size) : -1;
  /* The disk syncs while the sidecar uploads. */
  const long result = CALL(number, file, is_known ? IS_HELD : 0, 0, 0);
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
