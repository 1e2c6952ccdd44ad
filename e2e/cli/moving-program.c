/*
 * Syncs a file, then renames or removes a path, and syncs the same open file again.
 *
 *   moving-program FILE SYNCS FROM [TO]  `SYNCS`: how many come before the change
 */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int main(int count, char **arguments) {
  const int file = open(arguments[1], O_WRONLY | O_CREAT, 0644);
  for (int i = 0; i < atoi(arguments[2]); i++) fsync(file);
  if (count > 4 ? rename(arguments[3], arguments[4]) : unlink(arguments[3])) return 1;
  if (fdatasync(file) != 0) return 2;
  /* The next file gets the same descriptor. */
  close(file);
  if (fsync(open("/dev/null", O_WRONLY)) == 0) return 3;
  printf("synced\n");
  return 0;
}
