/*
 * `journal-program FILE` reads lines `HOW OFFSET SIZE`. For each it changes the file in that way,
 * and prints a line. Each write has other bytes than the one before.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

enum { THREADS = 4 };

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

static void write_with_stdio(const char *path) {
  FILE *stream = fopen(path, "r+");
  check(fseek(stream, offset, SEEK_SET) == 0 && fwrite(bytes, size, 1, stream) == 1);
  fclose(stream);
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

static void change(const char *how, const char *path) {
  const struct iovec parts[] = {{bytes, 1}, {bytes, size - 1}};
  const int punch = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE;
  check(lseek(file, offset, SEEK_SET) == offset);
#define IS(name) (strcmp(how, name) == 0)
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
  else if (IS("stdio")) write_with_stdio(path);
  else if (IS("syscall")) check(syscall(SYS_pwrite64, file, bytes, size, offset) == size);
  else if (IS("mmap")) write_mapped();
  else if (IS("hidden")) write_and_keep_time();
  else if (IS("cancel")) cancel_a_write();
  else check(0);
}

int main(int count, char **arguments) {
  char how[32];
  check(count == 2 && (file = open(arguments[1], O_RDWR)) >= 0);
  for (int turn = 0; scanf("%31s %ld %ld", how, &offset, &size) == 3; turn++) {
    memset(bytes, 1 + turn % 255, size);
    change(how, arguments[1]);
    puts("done");
    fflush(stdout);
  }
}
