/*
 * Changes its root, and then syncs a file.
 *
 *   jailed-program ROOT FILE  `FILE` is below `ROOT`
 */
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

int main(int count, char **arguments) {
  if (count != 3 || chroot(arguments[1]) != 0 || chdir("/") != 0) return 1;
  const int file = open(arguments[2], O_WRONLY | O_CREAT | O_APPEND, 0644);
  if (write(file, "row", 3) != 3 || fsync(file) != 0) return 2;
  printf("synced\n");
  return 0;
}
