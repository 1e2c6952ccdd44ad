/*
 * `journal-program FILE` reads lines `HOW OFFSET SIZE`. For each it changes the file in that way,
 * and prints a line. Each write has other bytes than the one before. After `during`, the next
 * line runs inside a listed write to OFFSET, just before the library sets the file's time.
 */
#define _GNU_SOURCE
#include <aio.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#ifdef __GLIBC__
#include <linux/aio_abi.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#endif

enum { THREADS = 4 };
#define IS(name) (strcmp(how, name) == 0)

static char bytes[1 << 20];
static int file;
static long offset, size;

static void check(int is_true) {
  if (is_true) return;
  perror("journal-program");
  exit(1);
}

static void *write_bytes_singly(void *first) {
  for (long at = (long)first; at < size; at += THREADS)
    check(pwrite(file, bytes, 1, offset + at) == 1);
  return 0;
}

static void write_in_threads(void) {
  pthread_t threads[THREADS];
  for (long i = 0; i < THREADS; i++) pthread_create(&threads[i], 0, write_bytes_singly, (void *)i);
  for (long i = 0; i < THREADS; i++) pthread_join(threads[i], 0);
}

static void *fill_pipe(void *ends) {
  for (;;) check(write(((int *)ends)[1], bytes, sizeof bytes) > 0);
}

static void cancel_a_write(void) {
  int ends[2];
  pthread_t thread;
  check(pipe(ends) == 0 && pthread_create(&thread, 0, fill_pipe, ends) == 0);
  check(pthread_cancel(thread) == 0 && pthread_join(thread, 0) == 0);
}

static void write_and_close(int other) {
  check(lseek(other, offset, SEEK_SET) == offset && write(other, bytes, size) == size);
  close(other);
}

static void write_with_stdio(FILE *stream) {
  check(fseek(stream, offset, SEEK_SET) == 0 && fwrite(bytes, size, 1, stream) == 1);
  fclose(stream);
}

static void write_with_aio(int is_list) {
  struct aiocb request = {.aio_fildes = file, .aio_buf = bytes, .aio_nbytes = size};
  request.aio_offset = offset, request.aio_lio_opcode = LIO_WRITE;
  struct aiocb *list[] = {&request};
  check((is_list ? lio_listio(LIO_WAIT, list, 1, 0) : aio_write(&request)) == 0);
  while (aio_error(&request) != 0) usleep(1000);
}

static void copy(const char *how) {
  int ends[2];
  const int from = fileno(tmpfile());
  check(pwrite(from, bytes, size, 0) == size && pipe(ends) == 0);
  if (IS("sendfile")) check(sendfile(file, from, 0, size) == size);
  else if (IS("copy_file_range")) check(copy_file_range(from, 0, file, 0, size, 0) == size);
  else check(write(ends[1], bytes, size) == size && splice(ends[0], 0, file, 0, size, 0) == size);
}

static void write_without_descriptors(void) {
  struct rlimit limit;
  check(getrlimit(RLIMIT_NOFILE, &limit) == 0);
  check(setrlimit(RLIMIT_NOFILE, &(struct rlimit){0, limit.rlim_max}) == 0);
  check(pwrite(file, bytes, size, offset) == size && setrlimit(RLIMIT_NOFILE, &limit) == 0);
}

static void write_to_stderr(void) {
  check(dup2(file, 2) == 2 && fwrite(bytes, size, 1, stderr) == 1);
}

static void write_mapped(void) {
  static char *mapping;
  if (!mapping) mapping = mmap(0, lseek(file, 0, SEEK_END), PROT_WRITE, MAP_SHARED, file, 0);
  memcpy(mapping + offset, bytes, size);
}

/* As if it had run during a listed write. */
static void write_and_keep_time(void) {
  struct stat before;
  check(fstat(file, &before) == 0 && syscall(SYS_pwrite64, file, bytes, size, offset) == size);
  check(futimens(file, (struct timespec[]){before.st_atim, before.st_mtim}) == 0);
}

static void change(const char *how, const char *path);

static int change_by_line(const char *path) {
  static int turn;
  char how[32];
  if (scanf("%31s %ld %ld", how, &offset, &size) != 3) return 0;
  memset(bytes, 1 + turn++ % 255, size);
  change(how, path);
  return 1;
}

#ifdef __GLIBC__
/* For this thread. Returns the listener, if there is one. */
static int filter_call(int number, int action, int flags) {
  struct sock_filter steps[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0), BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, number, 0, 1),
      BPF_STMT(BPF_RET | BPF_K, action), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)};
  check(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0);
  const struct sock_fprog filter = {4, steps};
  const int result = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
  check(result >= 0);
  return result;
}

static volatile int listener, is_written;

static void *write_and_pause(void *number) {
  listener = filter_call((long)number, SECCOMP_RET_USER_NOTIF, SECCOMP_FILTER_FLAG_NEW_LISTENER);
  check(pwrite(file, bytes, size, offset) == size);
  is_written = 1;
  return 0;
}

/* Runs the next line while another thread's write waits before this system call. */
static void change_during_write(const char *path, long number) {
  pthread_t thread;
  listener = is_written = 0;
  check(pthread_create(&thread, 0, write_and_pause, (void *)number) == 0);
  for (int calls = 0; !is_written;) {
    struct seccomp_notif call = {0};
    struct pollfd waiting = {listener ? listener : -1, POLLIN, 0};
    if (poll(&waiting, 1, 1) != 1 || !(waiting.revents & POLLIN)) continue;
    check(ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) == 0);
    if (calls++ == 0) change_by_line(path);
    struct seccomp_notif_resp answer = {.id = call.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    check(ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &answer) == 0);
  }
  pthread_join(thread, 0);
}

static void write_without_fstat(void) {
  const int other = fileno(tmpfile());
  filter_call(SYS_fstat, SECCOMP_RET_KILL_PROCESS, 0);
  filter_call(SYS_newfstatat, SECCOMP_RET_KILL_PROCESS, 0);
  check(write(other, bytes, size) == size);
  _exit(0);
}

static void write_with_libaio(void) {
  int (*submit)(aio_context_t, long, struct iocb **) = dlsym(RTLD_DEFAULT, "io_submit");
  aio_context_t context = 0;
  struct io_event event;
  struct iocb request = {.aio_fildes = file, .aio_lio_opcode = IOCB_CMD_PWRITE};
  request.aio_buf = (long)bytes, request.aio_nbytes = size, request.aio_offset = offset;
  check(syscall(SYS_io_setup, 1, &context) == 0);
  check(submit(context, 1, (struct iocb *[]){&request}) == 1);
  check(syscall(SYS_io_getevents, context, 1, 1, &event, 0) == 1 && event.res == size);
}
#endif

static void change(const char *how, const char *path) {
  const struct iovec parts[] = {{bytes, 1}, {bytes, size - 1}};
  const int punch = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE;
  check(lseek(file, offset, SEEK_SET) == offset);
  if (IS("write")) check(write(file, bytes, size) == size);
  else if (IS("writev")) check(writev(file, parts, 2) == size);
  else if (IS("pwrite")) check(pwrite(file, bytes, size, offset) == size);
  else if (IS("pwritev")) check(pwritev(file, parts, 2, offset) == size);
  else if (IS("dup")) write_and_close(dup(file));
  else if (IS("O_APPEND")) write_and_close(open(path, O_WRONLY | O_APPEND));
  else if (IS("O_DSYNC")) write_and_close(open(path, O_WRONLY | O_DSYNC));
  else if (IS("threads")) write_in_threads();
  else if (IS("child") && fork() == 0) write_and_close(file), _exit(0);
  else if (IS("child")) wait(0);
  else if (IS("ftruncate")) check(ftruncate(file, offset) == 0);
  else if (IS("punch")) check(fallocate(file, punch, offset, size) == 0);
  else if (IS("posix_fallocate")) check(posix_fallocate(file, offset, size) == 0);
  else if (IS("stdio")) write_with_stdio(fopen(path, "r+"));
  else if (IS("fdopen")) write_with_stdio(fdopen(dup(file), "w"));
  else if (IS("freopen")) write_with_stdio(freopen(path, "r+", tmpfile()));
  else if (IS("stderr")) write_to_stderr();
  else if (IS("dprintf")) check(dprintf(file, "%.*s", (int)size, bytes) == size);
  else if (IS("aio_write") || IS("lio_listio")) write_with_aio(IS("lio_listio"));
  else if (IS("sendfile") || IS("splice") || IS("copy_file_range")) copy(how);
  else if (IS("EMFILE")) write_without_descriptors();
  else if (IS("O_TRUNC")) write_and_close(open(path, O_WRONLY | O_TRUNC));
  else if (IS("exit")) _exit(0);
#ifdef __GLIBC__
  else if (IS("pwritev2")) check(pwritev2(file, parts, 2, offset, 0) == size);
  else if (IS("io_submit")) write_with_libaio();
  else if (IS("during")) change_during_write(path, SYS_utimensat);
  else if (IS("no-fstat")) write_without_fstat();
#endif
  else if (IS("syscall")) check(syscall(SYS_pwrite64, file, bytes, size, offset) == size);
  else if (IS("mmap")) write_mapped();
  else if (IS("hidden")) write_and_keep_time();
  else if (IS("cancel")) cancel_a_write();
  else check(0);
}

int main(int count, char **arguments) {
  check(count == 2 && (file = open(arguments[1], O_RDWR)) >= 0);
  while (change_by_line(arguments[1])) {
    puts("done");
    fflush(stdout);
  }
}
