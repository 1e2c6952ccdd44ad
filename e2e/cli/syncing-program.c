/*
 * Syncs one file after the other, each from many threads of two processes, and prints the errors.
 * Its handler of SIGUSR1 ends system calls with EINTR.
 *
 *   syncing-program THREADS FILE...  `THREADS` for each file
 */
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { THREADS_MAX = 1000 };

static void on_signal(int signal) { (void)signal; }

static void *sync_file(void *path) {
  const int file = open(path, O_WRONLY | O_CREAT | O_APPEND, 0644);
  if (write(file, "row", 3) != 3 || fsync(file) != 0) printf("%s\n", strerror(errno));
  return 0;
}

int main(int count, char **arguments) {
  const int each = atoi(arguments[1]);
  pthread_t threads[THREADS_MAX];
  int started = 0;
  sigaction(SIGUSR1, &(struct sigaction){.sa_handler = on_signal}, 0);
  const pid_t child = fork();
  for (int i = 2; i < count; i++) {
    while (started < each) pthread_create(&threads[started++], 0, sync_file, arguments[i]);
    while (started > 0) pthread_join(threads[--started], 0);
  }
  if (child == 0) return 0;
  while (waitpid(child, 0, 0) < 0 && errno == EINTR) continue;
  printf("synced\n");
  return 0;
}
