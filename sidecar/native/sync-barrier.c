/*
 * The library that is preloaded into the master. It has three jobs.
 *
 * 1. With `durability: OnSync`, it holds syncs. The sync of a replicated file returns only when
 * everything that was written before is durable. The library asks the sidecar about every file,
 * because a path doesn't tell whether a file is replicated: it may lead through a second mount or a
 * link. sidecar/src/runtime/durability/sync-request.ts has the format of the question.
 * METAMASTER_SYNC has the path of the sidecar's socket. That path leads nowhere after a chroot, so
 * the sidecar also listens at an abstract socket. Its name is the value of METAMASTER_URL, which is
 * unique in the network namespace.
 *
 * 2. With `gate: HoldProcess`, it holds the process before `main` until its member is primary.
 * METAMASTER_HOLD has the path of that socket. Programs that the process starts don't ask again.
 *
 * 3. With `OnSync`, it also records the writes to large extra files in "write lists", so that a
 * barrier reads only those ranges. The second half of this file does that.
 *
 * Each question opens a connection, sends its text, and waits for one byte. No connection stays
 * open, so threads, forks and processes that close all their files are safe. A connection costs far
 * less than a PUT request.
 *
 * A sync never fails because of the sidecar, since RocksDB would then become read-only. It retries
 * until it succeeds or the process is killed. A sidecar that stops kills its master.
 *
 * The code makes its own system calls, because the same binary must work with glibc and musl, and
 * because the constructor runs before libc is ready. From libc it needs only __errno_location,
 * environ, fileno, the stack protector and the functions that it overrides. It works without /proc.
 */
#define _GNU_SOURCE
#include <aio.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <linux/magic.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/un.h>
#include <time.h>

enum { PATH_BYTES = 4096, LINE_BYTES = PATH_BYTES + 256 };
/*
 * A missing socket is reported after this many tries, about two seconds. That gives the sidecar
 * time to recreate a socket that was removed.
 */
enum { HIDDEN_TRIES_MAX = 10 };

/* The sidecar's sockets. An address stays empty if its environment variable is not set. */
static struct sockaddr_un sync_socket = {.sun_family = AF_UNIX};
static struct sockaddr_un abstract_socket = {.sun_family = AF_UNIX};
static struct sockaddr_un hold_socket = {.sun_family = AF_UNIX};
static struct stat first_stderr;
static int is_loaded;

extern char **environ;
extern int *__errno_location(void);
/* Before glibc 2.34, only programs linked with libdl have dlsym, but all have the two below. */
#pragma weak dlsym
extern void *__libc_dlopen_mode(const char *, int) __attribute__((weak));
extern void *__libc_dlsym(void *, const char *) __attribute__((weak));

/* The functions of libc, or of another preloaded library, that ours override. Null if unknown. */
typedef long (*function)(long, long, long, long, long, long);
static struct {
  function write, writev, pwrite, pwritev, ftruncate, fallocate, posix_fallocate;
  function mmap, sendfile, splice, pwritev2, copy_file_range, fopen, fdopen, freopen;
  function vdprintf, __vdprintf_chk, aio_write, lio_listio;
} next;

/* Makes a system call with six arguments. Returns -errno on failure, and leaves errno alone. */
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

/* Makes a system call with four arguments. Returns -errno on failure, unlike libc. */
#define CALL(number, a, b, c, d) call6(number, (long)(a), (long)(b), (long)(c), (long)(d), 0, 0)

static long length(const char *text) {
  long size = 0;
  while (text[size]) size++;
  return size;
}

/* Returns the rest of `text` after the prefix `start`, or null if `text` lacks that prefix. */
static const char *after_prefix(const char *text, const char *start) {
  while (*start) {
    if (*text++ != *start++) return 0;
  }
  return text;
}

/*
 * Copies `path` into a socket address, unless it is too long. `start` is 1 for an abstract socket,
 * and otherwise 0.
 */
static void set_address(struct sockaddr_un *address, long start, const char *path) {
  const long size = length(path);
  if (start + size >= (long)sizeof address->sun_path) return;
  for (long i = 0; i <= size; i++) address->sun_path[start + i] = path[i];
}

/*
 * Connects to the sidecar and sends the question. Returns the connection, or a negative number:
 * -ENOENT if this process can't see the socket.
 */
static long send_question(const struct sockaddr_un *address, const char *question, long size) {
  const long connection = CALL(SYS_socket, AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, 0);
  if (connection < 0) return connection;

  long error = CALL(SYS_connect, connection, address, sizeof *address, 0);
  const int is_hidden = error == -ENOENT || error == -EACCES || error == -ENOTDIR;
  if (is_hidden && address == &sync_socket && abstract_socket.sun_path[1]) {
    error = CALL(SYS_connect, connection, &abstract_socket, sizeof abstract_socket, 0);
  }

  if (error == 0 && CALL(SYS_sendto, connection, question, size, MSG_NOSIGNAL) == size) {
    return connection;
  }
  CALL(SYS_close, connection, 0, 0, 0);
  return is_hidden && error != 0 ? -ENOENT : -EAGAIN;
}

/*
 * Prints that the sidecar's socket can't be reached. Prints nothing if descriptor 2 is no longer
 * the original stderr, because a daemon may have reused it for its data.
 */
static void report_hidden_socket(void) {
  static const char text[] =
      "metamaster: A sync waits, because this process can't reach the socket in METAMASTER_SYNC. "
      "After a chroot it needs METAMASTER_URL and the sidecar's network namespace.\n";
  struct stat now;
  if (CALL(SYS_newfstatat, 2, "", &now, AT_EMPTY_PATH) == 0 && now.st_dev == first_stderr.st_dev &&
      now.st_ino == first_stderr.st_ino) {
    CALL(SYS_write, 2, text, sizeof text - 1, 0);
  }
}

/*
 * Waits for the sidecar's answer, and closes the connection. Returns true if a byte arrived, which
 * always means yes. Returns false at once if `connection` is negative.
 */
static int receive_confirmation(long connection) {
  char byte;
  long got;
  if (connection < 0) return 0;
  do got = CALL(SYS_recvfrom, connection, &byte, 1, 0);
  while (got == -EINTR);
  CALL(SYS_close, connection, 0, 0, 0);
  return got == 1;
}

/*
 * Blocks until the sidecar confirms, and repeats the question with a backoff after each failure.
 * `connection` is the result of the first attempt to send it.
 */
static void wait_for_confirmation(const struct sockaddr_un *address, const char *question,
                                  long size, long connection) {
  for (long ms = 5, hidden = 0; !receive_confirmation(connection); ms = ms < 500 ? ms * 2 : ms) {
    if (connection == -ENOENT && address == &sync_socket && ++hidden == HIDDEN_TRIES_MAX) {
      report_hidden_socket();
    }
    const struct timespec pause = {ms / 1000, ms % 1000 * 1000000};
    CALL(SYS_nanosleep, &pause, 0, 0, 0);
    connection = send_question(address, question, size);
  }
}

/* Writes a decimal number and a NUL to `at`. Returns the position of the NUL. */
static char *write_number(char *at, unsigned long number) {
  char digits[20];
  int count = 0;
  do digits[count++] = (char)('0' + number % 10);
  while ((number /= 10) > 0);
  while (count > 0) *at++ = digits[--count];
  *at = 0;
  return at;
}

/* Copies at most PATH_BYTES of `text` and a NUL to `at`. Returns the position of the NUL. */
static char *write_text(char *at, const char *text) {
  for (long i = 0; text[i] && i < PATH_BYTES; i++) *at++ = text[i];
  *at = 0;
  return at;
}

/* Parses a decimal or lowercase hex number, and moves `at` past the character that ends it. */
static unsigned long read_number(const char **at, int base) {
  unsigned long number = 0;
  for (char digit; (digit = **at);) {
    ++*at;
    const int is_letter = digit >= 'a' && digit <= 'f';
    if (!is_letter && (digit < '0' || digit > '9')) break;
    number = number * base + (is_letter ? digit - 'a' + 10 : digit - '0');
  }
  return number;
}

struct range {
  char *start, *end;
};

/* Blocks until the sidecar allows this process to start. */
static void wait_for_start(void) {
  char question[24];
  const long size = write_number(question, CALL(SYS_getpid, 0, 0, 0, 0)) - question + 1;
  wait_for_confirmation(&hold_socket, question, size, send_question(&hold_socket, question, size));
}

/*
 * Returns whether this process runs setuid or setgid. /etc/ld.so.preload also loads the library
 * into programs such as `su`, which must not trust their environment.
 */
static int is_setuid(void) {
  return CALL(SYS_getuid, 0, 0, 0, 0) != CALL(SYS_geteuid, 0, 0, 0, 0) ||
         CALL(SYS_getgid, 0, 0, 0, 0) != CALL(SYS_getegid, 0, 0, 0, 0);
}

/* Fills `next` with the overridden functions that every libc has. Needs dlsym. */
static void find_next_functions(void) {
#define FIND(name) next.name = (function)dlsym(RTLD_NEXT, #name)
  FIND(write), FIND(writev), FIND(pwrite), FIND(pwritev);
  FIND(ftruncate), FIND(fallocate), FIND(posix_fallocate);
  FIND(mmap), FIND(sendfile), FIND(splice), FIND(fopen), FIND(fdopen), FIND(freopen);
}

/* Looks up an overridden function by name, also without dlsym. Returns null if there is none. */
static function find_next(const char *name) {
  void *found = dlsym ? dlsym(RTLD_NEXT, name) : 0;
  if (found || !__libc_dlopen_mode || !__libc_dlsym) return (function)found;

  void *library = __libc_dlopen_mode("librt.so.1", RTLD_LAZY | RTLD_NOLOAD);
  if (!library) library = __libc_dlopen_mode("libc.so.6", RTLD_LAZY | RTLD_NOLOAD);
  return library ? (function)__libc_dlsym(library, name) : 0;
}

/*
 * Looks up an overridden function on first use. This is for functions that not every libc has, or
 * that may be called before the constructor.
 */
#define NEXT(name) (next.name ? next.name : (next.name = find_next(#name)))

/*
 * A Bloom filter of the files that this process or its forks can write without a record in a write
 * list. It uses a byte for each bit, so that it needs no lock. It is null if there was no memory,
 * and then no write is listed.
 */
static volatile char *unlisted;
enum { UNLISTED_BITS = 22 };

/* Allocates `unlisted` in memory that forks share, unless it exists already. */
static void map_unlisted(void) {
  if (unlisted) return;
  const long start = call6(SYS_mmap, 0, 1 << UNLISTED_BITS, PROT_READ | PROT_WRITE,
                           MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  if (start > 0) unlisted = (char *)start;
}

/*
 * Initializes the library from the environment. With METAMASTER_HOLD, it then blocks until the
 * process may start. glibc passes the environment as an argument, and may not have set `environ`
 * yet. musl has set `environ`, and passes no arguments.
 */
__attribute__((constructor)) static void on_load(int count, char **arguments, char **passed) {
  char *hold = 0;
  (void)count, (void)arguments;
  if (dlsym) find_next_functions();
  is_loaded = 1;
  if (is_setuid()) return;

  for (char **line = environ ? environ : passed; *line; line++) {
    const char *value;
    if ((value = after_prefix(*line, "METAMASTER_SYNC="))) set_address(&sync_socket, 0, value);
    if ((value = after_prefix(*line, "METAMASTER_URL="))) set_address(&abstract_socket, 1, value);
    if ((value = after_prefix(*line, "METAMASTER_HOLD="))) {
      hold = (char *)value;
      set_address(&hold_socket, 0, hold);
    }
  }

  if (sync_socket.sun_path[0]) CALL(SYS_newfstatat, 2, "", &first_stderr, AT_EMPTY_PATH);
  if (sync_socket.sun_path[0]) map_unlisted();

  if (!hold_socket.sun_path[0]) return;
  wait_for_start();
  /* Empty METAMASTER_HOLD, so that programs that this process starts don't ask again. */
  *hold = 0;
}

struct identity {
  unsigned long device, inode, links;
  /* The creation time in nanoseconds, or 0 if unknown. It tells apart files that reuse an inode. */
  unsigned long born;
};

static const struct identity UNKNOWN = {0, 0, 0, 0};

/* Combines a major and a minor number into a device number, as stat reports it. */
static unsigned long device_of(unsigned long major, unsigned long minor) {
  return (minor & 0xff) | major << 8 | (minor & ~0xfful) << 12;
}

/*
 * Fills `identity` for the file that `file` and `path` specify, as for fstatat. Returns the type of
 * the file, such as S_IFREG, or 0 after an error.
 */
static int identify(long file, const char *path, struct identity *identity) {
  struct stat status;
  struct statx more;
  /* Older seccomp profiles forbid statx. */
  if (CALL(SYS_newfstatat, file, path, &status, AT_EMPTY_PATH) < 0) return 0;
  *identity = (struct identity){status.st_dev, status.st_ino, status.st_nlink, 0};
  if (call6(SYS_statx, file, (long)path, AT_EMPTY_PATH, STATX_BTIME, (long)&more, 0) == 0 &&
      (more.stx_mask & STATX_BTIME)) {
    identity->born = more.stx_btime.tv_sec * 1000000000ul + more.stx_btime.tv_nsec;
  }
  return status.st_mode & S_IFMT;
}

/* Writes "KIND PID DEVICE INODE LINKS BORN " to `at`, and returns where the path belongs. */
static char *begin_question(char *at, const char *kind, const struct identity *file) {
  const unsigned long numbers[] = {CALL(SYS_getpid, 0, 0, 0, 0), file->device, file->inode,
                                   file->links, file->born};
  at = write_text(at, kind);
  for (unsigned i = 0; i < sizeof numbers / sizeof *numbers; i++) {
    at = write_number(write_text(at, " "), numbers[i]);
  }
  return write_text(at, " ");
}

/* Reports a sync to the sidecar, and blocks until the sync may return. */
static void wait_for_sync(const char *kind, const struct identity *file, const char *path) {
  char question[LINE_BYTES];
  const long size = write_text(begin_question(question, kind, file), path) - question + 1;
  wait_for_confirmation(&sync_socket, question, size, send_question(&sync_socket, question, size));
}

/*
 * Writes the question about a sync of `file`. Returns its size including the NUL, or 0 if there is
 * nothing to ask: `OnSync` is off, or the descriptor is neither a regular file nor a directory.
 */
static long format_question(int file, char question[LINE_BYTES]) {
  struct identity identity = UNKNOWN;
  char link[64];
  if (!sync_socket.sun_path[0] || file < 0) return 0;

  const int type = identify(file, "", &identity);
  if (type != 0 && type != S_IFREG && type != S_IFDIR) return 0;

  const char *kind = type == 0 ? "All" : type == S_IFDIR ? "Directory" : "File";
  char *path = begin_question(question, kind, &identity);
  /* Not /proc/self: that is empty once the main thread has exited. */
  write_number(write_text(link, "/proc/thread-self/fd/"), file);
  const long size = CALL(SYS_readlinkat, AT_FDCWD, link, path, PATH_BYTES);
  if (size > 0) path += size;
  *path = 0;
  return path - question + 1;
}

/*
 * Reports a sync and waits for the sidecar if `line`, from /proc/self/maps, describes a shared
 * mapping that overlaps `synced`.
 */
static void wait_for_mapping(const char *line, struct range synced) {
  const unsigned long start = read_number(&line, 16), end = read_number(&line, 16);
  if (end <= (unsigned long)synced.start || start >= (unsigned long)synced.end) return;
  if (length(line) < 5 || line[3] != 's') return;

  line += 5;
  /* Skip the offset. */
  read_number(&line, 16);
  const unsigned long major = read_number(&line, 16), minor = read_number(&line, 16);
  const struct identity mapped = {device_of(major, minor), read_number(&line, 10), 0, 0};
  struct identity named;
  while (*line == ' ') line++;

  /* Prefer the device from stat, which differs from the one in the line on btrfs and overlayfs. */
  const int is_named = identify(AT_FDCWD, line, &named) && named.inode == mapped.inode;
  wait_for_sync("Mapping", is_named ? &named : &mapped, line);
}

/*
 * Waits for the sidecar once for each shared mapping that overlaps `synced`. Returns false if the
 * list of mappings can't be read.
 */
static int wait_for_mappings(struct range synced) {
  char text[1024], line[LINE_BYTES];
  long got, size = 0;
  const long maps = CALL(SYS_openat, AT_FDCWD, "/proc/thread-self/maps", O_RDONLY | O_CLOEXEC, 0);
  if (maps < 0) return 0;

  while ((got = CALL(SYS_read, maps, text, sizeof text, 0)) > 0) {
    for (long i = 0; i < got; i++) {
      if (text[i] == '\n') {
        line[size] = 0;
        size = 0;
        wait_for_mapping(line, synced);
      } else if (size < LINE_BYTES - 1) {
        line[size++] = text[i];
      }
    }
  }
  CALL(SYS_close, maps, 0, 0, 0);
  return got == 0;
}

/* Converts the result of a system call to libc's convention: -1 and errno on failure. */
static long libc_result(long result) {
  if (result >= 0) return result;
  *__errno_location() = (int)-result;
  return -1;
}

/*
 * Syncs a file to disk and, if that succeeds, waits for the sidecar. `number` is SYS_fsync or
 * SYS_fdatasync.
 */
static int sync_and_wait(int file, long number) {
  char question[LINE_BYTES];
  const long size = format_question(file, question);
  const long connection = size > 0 ? send_question(&sync_socket, question, size) : -1;

  /* The disk syncs while the sidecar uploads. */
  const long result = CALL(number, file, 0, 0, 0);
  if (result < 0 && connection >= 0) CALL(SYS_close, connection, 0, 0, 0);
  if (result >= 0 && size > 0) wait_for_confirmation(&sync_socket, question, size, connection);
  return libc_result(result);
}

/* Calls SYS_sync or SYS_syncfs and, if that succeeds, waits for a barrier for all files. */
static int sync_all_and_wait(int file, long number) {
  const long result = CALL(number, file, 0, 0, 0);
  if (result >= 0 && sync_socket.sun_path[0]) wait_for_sync("All", &UNKNOWN, "");
  return libc_result(result);
}

/*
 * sync_file_range and MS_ASYNC are not held, because they make nothing durable on a disk, either.
 */
int fsync(int file) { return sync_and_wait(file, SYS_fsync); }
int fdatasync(int file) { return sync_and_wait(file, SYS_fdatasync); }
int syncfs(int file) { return sync_all_and_wait(file, SYS_syncfs); }
void sync(void) { sync_all_and_wait(0, SYS_sync); }

int msync(void *start, size_t size, int flags) {
  const long result = CALL(SYS_msync, start, size, flags, 0);
  if (result >= 0 && sync_socket.sun_path[0] && (flags & MS_SYNC) &&
      !wait_for_mappings((struct range){start, (char *)start + size})) {
    wait_for_sync("All", &UNKNOWN, "");
  }
  return libc_result(result);
}

/*
 * Write lists. For a large extra file, the sidecar creates a list: a counter and a ring of records
 * (sidecar/src/replica/ship/source/write-list.ts has the format). For each write, the library adds
 * a record with the changed range, and gives the file a special modification time. The sidecar
 * trusts the list only while its records explain the file's time, so it notices a write that
 * bypasses them.
 */
enum { RECORDS = 8192, NS_PER_MS = 1000000, NS_PER_SECOND = 1000000000 };

/* One write: its range of bytes, and the file's modification time before and after it, in ns. */
struct record {
  long before, start, end, after;
};

static const long END_OF_FILE = __LONG_MAX__;

/* A byte at this position in a list ends the listing, in all processes. */
static const long STOP_POSITION = sizeof(long) + RECORDS * sizeof(struct record);
/* Stands in for a system call number, to record only that any byte may have changed. */
enum { NO_CALL = -1 };

/*
 * Fills `identity` for a descriptor, and returns whether it is a regular file. It doesn't ask for
 * the modification time, because NFS would flush the file for that.
 */
static int identify_file(int file, struct identity *identity) {
  struct statx status;
  const long error = call6(SYS_statx, file, (long)"", AT_EMPTY_PATH | AT_STATX_DONT_SYNC,
                           STATX_TYPE | STATX_INO | STATX_BTIME, (long)&status, 0);
  if (error < 0) return error != -EBADF && identify(file, "", identity) == S_IFREG;

  const long born = status.stx_btime.tv_sec * NS_PER_SECOND + status.stx_btime.tv_nsec;
  *identity = (struct identity){device_of(status.stx_dev_major, status.stx_dev_minor),
                                status.stx_ino, 0, status.stx_mask & STATX_BTIME ? born : 0};
  return S_ISREG(status.stx_mode);
}

/* Returns the first or the second of the file's two bytes in the Bloom filter `unlisted`. */
static volatile char *filter_byte(const struct identity *file, int which) {
  const unsigned long odd = which ? 0x9e3779b97f4a7c15 : 0xc2b2ae3d27d4eb4f;
  const unsigned long hash = ((file->device * odd + file->inode) * odd + file->born) * odd;
  return unlisted + (hash >> (64 - UNLISTED_BITS));
}

/* Remembers that this process and its forks may write the file without a record. */
static void add_unlisted(const struct identity *file) {
  if (!is_loaded) map_unlisted();
  if (unlisted) *filter_byte(file, 0) = *filter_byte(file, 1) = 1;
  __atomic_thread_fence(__ATOMIC_SEQ_CST);
}

/*
 * Returns whether the file may be written without a record. Its modification time is then the only
 * sign of such a write, so the library must not set that time.
 */
static int is_unlisted(long list, const struct identity *file) {
  char stop;
  struct identity stream;
  __atomic_thread_fence(__ATOMIC_SEQ_CST);
  if (!unlisted || (*filter_byte(file, 0) && *filter_byte(file, 1))) return 1;
  /* stdio can write to stdout and stderr without a call of our fopen. */
  for (int each = 1; each <= 2; each++) {
    if (identify_file(each, &stream) && stream.device == file->device &&
        stream.inode == file->inode) {
      return 1;
    }
  }
  return CALL(SYS_pread64, list, &stop, 1, STOP_POSITION) != 0;
}

/*
 * Opens the file's write list. Returns a negative number if there is none, if the file system is
 * not supported, or if the list can't be opened. In the last case it also marks the file as
 * unlisted.
 */
static long open_list(int file, const struct identity *identity) {
  char path[sizeof sync_socket.sun_path + 64], *at = path;
  struct statfs system;
  for (at = write_text(path, sync_socket.sun_path); at > path && at[-1] != '/';) at--;
  at = write_number(write_text(at, "writes/"), identity->device);
  write_number(write_text(at, "-"), identity->inode);

  const long list = CALL(SYS_openat, AT_FDCWD, path, O_RDWR | O_CLOEXEC | O_NOFOLLOW, 0);
  /* The list exists, but perhaps no descriptor is free. Another thread may have the list open. */
  if (list < 0 && list != -ENOENT && CALL(SYS_faccessat, AT_FDCWD, path, F_OK, 0) != -ENOENT) {
    add_unlisted(identity);
  }
  if (list < 0) return list;

  /*
   * These file systems update the modification time at each write, and at the first write to a
   * mapped page after a sync.
   */
  if (CALL(SYS_fstatfs, file, &system, 0, 0) == 0 &&
      (system.f_type == EXT4_SUPER_MAGIC || system.f_type == XFS_SUPER_MAGIC ||
       system.f_type == BTRFS_SUPER_MAGIC)) {
    return list;
  }
  CALL(SYS_close, list, 0, 0, 0);
  return -1;
}

/* Sets the file's modification time to now. No record has that time, so the sidecar notices. */
static long touch(int file) {
  const struct timespec times[] = {{0, UTIME_OMIT}, {0, UTIME_NOW}};
  return CALL(SYS_utimensat, file, 0, times, 0);
}

/*
 * Makes the system call, returns its result, and stores in `record` the range that it may have
 * changed: the whole file if in doubt. `size` is the size of the file before the call.
 */
static long call_with_range(long number, int file, long a, long b, long c, long size,
                            struct record *record) {
  const int has_position = number == SYS_write || number == SYS_writev;
  long start = has_position ? CALL(SYS_lseek, file, 0, SEEK_CUR, 0) : c;
  const long result = number == NO_CALL ? -1 : CALL(number, file, a, b, c);

  record->start = 0;
  record->end = END_OF_FILE;
  if (number == SYS_ftruncate) {
    record->start = a;
  } else if (number == SYS_fallocate) {
    /* These two modes only reserve space. Others may move all later bytes. */
    record->start = a == 0 || a == FALLOC_FL_KEEP_SIZE ? END_OF_FILE : b;
  } else if (result >= 0) {
    const long end = has_position ? CALL(SYS_lseek, file, 0, SEEK_CUR, 0) : start + result;
    /* A mismatch comes from O_APPEND, or else from another thread that has moved the position. */
    if (end != start + result && (CALL(SYS_fcntl, file, F_GETFL, 0, 0) & O_APPEND)) start = size;
    if (end == start + result) {
      record->start = start;
      record->end = end;
    }
  }
  return result;
}

/* Marks the file as unlisted, and makes the system call. For NO_CALL it touches the file. */
static long call_unlisted(const struct identity *identity, long number, int file, long a, long b,
                          long c) {
  add_unlisted(identity);
  return number == NO_CALL ? touch(file) : CALL(number, file, a, b, c);
}

/*
 * Makes the system call and records it in the list, which the caller has locked. Then it sets the
 * file's modification time to just before the kernel's clock. No later write can produce that time,
 * so the sidecar notices each unlisted write. An error here also leaves a time that is not listed.
 */
static long call_and_list(long list, const struct identity *identity, long number, int file, long a,
                          long b, long c) {
  struct stat status;
  struct timespec now = {0, 0};
  struct record record;
  unsigned long steps = 0;
  if (is_unlisted(list, identity) || CALL(SYS_pread64, list, &steps, sizeof steps, 0) < 0) {
    return call_unlisted(identity, number, file, a, b, c);
  }

  /* An odd counter tells the sidecar that a write is in progress. */
  steps |= 1;
  if (CALL(SYS_pwrite64, list, &steps, sizeof steps, 0) != sizeof steps ||
      CALL(SYS_fstat, file, &status, 0, 0) < 0) {
    return call_unlisted(identity, number, file, a, b, c);
  }

  const long result = call_with_range(number, file, a, b, c, status.st_size, &record);
  const unsigned long count = steps++ / 2;

  CALL(SYS_clock_gettime, CLOCK_REALTIME_COARSE, &now, 0, 0);
  record.before = status.st_mtim.tv_sec * NS_PER_SECOND + status.st_mtim.tv_nsec;
  /* That clock stands still for at least a millisecond, and each write needs a time of its own. */
  record.after = now.tv_sec * NS_PER_SECOND + now.tv_nsec - NS_PER_MS + count % NS_PER_MS;
  const struct timespec times[] = {{0, UTIME_OMIT},
                                   {record.after / NS_PER_SECOND, record.after % NS_PER_SECOND}};

  const long position = sizeof steps + count % RECORDS * sizeof record;
  if (CALL(SYS_pwrite64, list, &record, sizeof record, position) != sizeof record) return result;
  CALL(SYS_utimensat, file, 0, times, 0);
  /* That may have erased the time of another thread's write. The sidecar still waits for us. */
  if (is_unlisted(list, identity)) touch(file);
  CALL(SYS_pwrite64, list, &steps, sizeof steps, 0);
  return result;
}

/*
 * Runs `call_and_list` under a lock on the list that excludes all threads and processes. If locking
 * fails, it makes the call without a record.
 */
static long call_locked(long list, const struct identity *identity, long number, int file, long a,
                        long b, long c) {
  const unsigned long all = ~0ul;
  unsigned long blocked = 0;
  /* A signal handler that writes to this file would wait for the lock forever. */
  CALL(SYS_rt_sigprocmask, SIG_BLOCK, &all, &blocked, sizeof all);

  const long result = CALL(SYS_flock, list, LOCK_EX, 0, 0) == 0
                          ? call_and_list(list, identity, number, file, a, b, c)
                          : call_unlisted(identity, number, file, a, b, c);
  /* A child that was forked in the meantime shares the descriptor, so closing doesn't unlock. */
  CALL(SYS_flock, list, LOCK_UN, 0, 0);
  CALL(SYS_rt_sigprocmask, SIG_SETMASK, &blocked, 0, sizeof all);
  return result;
}

/* Closes a write list. Returns false if the sidecar has removed that list in the meantime. */
static int close_list(long list) {
  struct stat status;
  const int exists = CALL(SYS_fstat, list, &status, 0, 0) == 0 && status.st_nlink > 0;
  CALL(SYS_close, list, 0, 0, 0);
  return exists;
}

/*
 * Records that any byte of the file may have changed, if the file has a list. Call it after a write
 * that went into no list, because the sidecar may have created one in the meantime.
 */
static void list_whole_file(int file, const struct identity *identity) {
  for (long list; (list = open_list(file, identity)) >= 0;) {
    call_locked(list, identity, NO_CALL, file, 0, 0, 0);
    if (close_list(list)) return;
  }
}

/*
 * Makes a system call that changes `file`, and records it if the file has a write list. Returns the
 * result as libc does. Without a list it calls the overridden function, because in libc a thread
 * that waits for a socket can be canceled.
 */
static long change_file(function original, long number, int file, long a, long b, long c) {
  struct identity identity;
  const int is_file = sync_socket.sun_path[0] && identify_file(file, &identity);
  const long list = is_file ? open_list(file, &identity) : -1;
  const long result = list >= 0  ? libc_result(call_locked(list, &identity, number, file, a, b, c))
                      : original ? original(file, a, b, c, 0, 0)
                                 : libc_result(CALL(number, file, a, b, c));
  if (is_file && (list < 0 || !close_list(list))) list_whole_file(file, &identity);
  return result;
}

/*
 * Marks the file as unlisted, and tells all processes to stop using its list and setting its time.
 */
static void stop_listing(int file) {
  struct identity identity;
  if ((is_loaded && !sync_socket.sun_path[0]) || !identify_file(file, &identity)) return;
  add_unlisted(&identity);

  const long list = is_loaded ? open_list(file, &identity) : -1;
  if (list < 0) return;
  CALL(SYS_pwrite64, list, "", 1, STOP_POSITION);
  CALL(SYS_close, list, 0, 0, 0);
}

ssize_t write(int file, const void *bytes, size_t size) {
  return change_file(next.write, SYS_write, file, (long)bytes, size, 0);
}

ssize_t writev(int file, const struct iovec *parts, int count) {
  return change_file(next.writev, SYS_writev, file, (long)parts, count, 0);
}

ssize_t pwrite(int file, const void *bytes, size_t size, off_t offset) {
  return change_file(next.pwrite, SYS_pwrite64, file, (long)bytes, size, offset);
}

ssize_t pwritev(int file, const struct iovec *parts, int count, off_t offset) {
  return change_file(next.pwritev, SYS_pwritev, file, (long)parts, count, offset);
}

int ftruncate(int file, off_t size) {
  return change_file(next.ftruncate, SYS_ftruncate, file, size, 0, 0);
}

int fallocate(int file, int mode, off_t offset, off_t size) {
  return change_file(next.fallocate, SYS_fallocate, file, mode, offset, size);
}

/*
 * Returns an error number, and leaves errno alone. If the file system can't reserve space, it stops
 * the listing and calls libc, because glibc then writes zeros.
 */
int posix_fallocate(int file, off_t offset, off_t size) {
  const int before = *__errno_location();
  const int error =
      change_file(0, SYS_fallocate, file, 0, offset, size) == 0 ? 0 : *__errno_location();
  *__errno_location() = before;
  if (error != EOPNOTSUPP || !next.posix_fallocate) return error;
  stop_listing(file);
  return next.posix_fallocate(file, offset, size, 0, 0, 0);
}

/*
 * The remaining functions write without a record, or open a way to do so. Each stops the listing
 * first, because a listed write in another thread would erase the time that shows such a write.
 */

/* Calls the overridden function, or makes the system call if that function is unknown. */
static long pass_on(function original, long number, long a, long b, long c, long d, long e,
                    long f) {
  return original ? original(a, b, c, d, e, f) : libc_result(call6(number, a, b, c, d, e, f));
}

/* Calls an overridden function that is not a system call. Fails with ENOSYS if it is unknown. */
#define PASS_ON(name, a, b, c, d) \
  (NEXT(name) ? next.name((long)(a), (long)(b), (long)(c), (long)(d), 0, 0) : libc_result(-ENOSYS))

ssize_t pwritev2(int file, const struct iovec *parts, int count, off_t offset, int flags) {
  stop_listing(file);
  if (NEXT(pwritev2)) return next.pwritev2(file, (long)parts, count, offset, flags, 0);
  return libc_result(call6(SYS_pwritev2, file, (long)parts, count, offset, 0, flags));
}

ssize_t sendfile(int to, int from, off_t *offset, size_t size) {
  stop_listing(to);
  return pass_on(next.sendfile, SYS_sendfile, to, from, (long)offset, size, 0, 0);
}

ssize_t splice(int from, off_t *start, int to, off_t *offset, size_t size, unsigned flags) {
  stop_listing(to);
  return pass_on(next.splice, SYS_splice, from, (long)start, to, (long)offset, size, flags);
}

ssize_t copy_file_range(int from, off_t *start, int to, off_t *offset, size_t size,
                        unsigned flags) {
  stop_listing(to);
  return pass_on(NEXT(copy_file_range), SYS_copy_file_range, from, (long)start, to, (long)offset,
                 size, flags);
}

/*
 * Maps memory, after stopping the listing if it is a shared mapping of a writable file.
 * `protection` doesn't matter, because mprotect can change it. The caller may be a memory
 * allocator.
 */
void *mmap(void *start, size_t size, int protection, int flags, int file, off_t offset) {
  if ((flags & MAP_SHARED) && !(flags & MAP_ANONYMOUS) &&
      (CALL(SYS_fcntl, file, F_GETFL, 0, 0) & O_ACCMODE) == O_RDWR) {
    stop_listing(file);
  }
  return (void *)pass_on(next.mmap, SYS_mmap, (long)start, size, protection, flags, file, offset);
}

/* Returns a newly opened stream, or null. Stops the listing if the stream is open for writing. */
static FILE *track_stream(long stream, const char *mode) {
  if (stream == 0 || stream == -1) return 0;
  int writes = *mode != 'r';
  for (; *mode; mode++) writes |= *mode == '+';
  if (writes) stop_listing(fileno((FILE *)stream));
  return (FILE *)stream;
}

FILE *fopen(const char *path, const char *mode) {
  return track_stream(PASS_ON(fopen, path, mode, 0, 0), mode);
}

FILE *fdopen(int file, const char *mode) {
  return track_stream(PASS_ON(fdopen, file, mode, 0, 0), mode);
}

FILE *freopen(const char *path, const char *mode, FILE *stream) {
  return track_stream(PASS_ON(freopen, path, mode, stream, 0), mode);
}

/* A va_list is an array on amd64. On arm64 it is a struct that is passed by its address. */
#if defined(__x86_64__)
#define PASSED(values) (values)
#else
#define PASSED(values) (&(values))
#endif

int vdprintf(int file, const char *format, va_list values) {
  stop_listing(file);
  return PASS_ON(vdprintf, file, format, PASSED(values), 0);
}

int __vdprintf_chk(int file, int level, const char *format, va_list values) {
  stop_listing(file);
  return PASS_ON(__vdprintf_chk, file, level, format, PASSED(values));
}

int dprintf(int file, const char *format, ...) {
  va_list values;
  va_start(values, format);
  const int result = vdprintf(file, format, values);
  va_end(values);
  return result;
}

int __dprintf_chk(int file, int level, const char *format, ...) {
  va_list values;
  va_start(values, format);
  const int result = __vdprintf_chk(file, level, format, values);
  va_end(values);
  return result;
}

int aio_write(struct aiocb *request) {
  stop_listing(request->aio_fildes);
  return PASS_ON(aio_write, request, 0, 0, 0);
}

int lio_listio(int mode, struct aiocb *const requests[restrict], int count,
               struct sigevent *restrict event) {
  for (int i = 0; i < count; i++) {
    if (requests[i] && requests[i]->aio_lio_opcode == LIO_WRITE) {
      stop_listing(requests[i]->aio_fildes);
    }
  }
  return PASS_ON(lio_listio, mode, requests, count, event);
}

/* Overrides libaio's function, which returns -errno on failure. */
int io_submit(aio_context_t context, long count, struct iocb **requests) {
  for (long i = 0; requests && i < count; i++) {
    const int kind = requests[i] ? requests[i]->aio_lio_opcode : IOCB_CMD_NOOP;
    if (kind == IOCB_CMD_PWRITE || kind == IOCB_CMD_PWRITEV) stop_listing(requests[i]->aio_fildes);
  }
  return CALL(SYS_io_submit, context, count, requests, 0);
}

/* Exports a function under its large-file name, too, such as pwrite64. */
#define WITH_64(name) extern __typeof__(name) name##64 __attribute__((alias(#name)))
WITH_64(pwrite);
WITH_64(pwritev);
WITH_64(ftruncate);
WITH_64(fallocate);
WITH_64(posix_fallocate);
WITH_64(sendfile);
WITH_64(mmap);
WITH_64(fopen);
WITH_64(freopen);
/* These have other types or names in the headers, but are the same functions. */
#define ALIAS(alias, name) __asm__(".globl " #alias "\n.set " #alias ", " #name)
ALIAS(pwritev64v2, pwritev2);
ALIAS(aio_write64, aio_write);
ALIAS(lio_listio64, lio_listio);
