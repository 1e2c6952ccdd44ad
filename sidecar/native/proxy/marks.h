/* The "marks" of the master's files show whether it has written anything since a barrier. */
#pragma once
#include <errno.h>
#include <stdint.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

enum { FILES_MAX = 32 };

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

/*
 * Fills `marks` with the current state of the files at `paths`, which are NUL-terminated.
 *
 * The size shows each write to a file that only grows. Other files rely on their change time, which
 * the kernel rounds down to its last tick, and some file systems to whole seconds. If a later write
 * could get the same time, the marks are flagged as vague.
 */
static void read_marks(struct marks *marks, const char *paths, size_t paths_size) {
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
