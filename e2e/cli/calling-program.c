/*
 * Changes a file through a mapping, and syncs it after each change.
 *
 *   calling-program FILE CALL...
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { BYTES = 1 << 16 };

int main(int count, char **arguments) {
  const int file = open(arguments[1], O_RDWR);
  if (ftruncate(file, BYTES) != 0) return 1;
  char *shared = mmap(0, BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  char *private = mmap(0, BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE, file, 0);
  for (int i = 2; i < count; i++) {
    const char *call = arguments[i];
    shared[0]++;
    const int result = !strcmp(call, "fsync")           ? fsync(file)
                       : !strcmp(call, "fdatasync")     ? fdatasync(file)
                       : !strcmp(call, "msync")         ? msync(shared, 1, MS_SYNC)
                       : !strcmp(call, "msync-async")   ? msync(shared, 1, MS_ASYNC)
                       : !strcmp(call, "msync-private") ? msync(private, 1, MS_SYNC)
                       : !strcmp(call, "syncfs")        ? syncfs(file)
                                                        : sync_file_range(file, 0, 0, 0);
    if (result != 0) perror(call);
  }
  printf("synced\n");
  return 0;
}
