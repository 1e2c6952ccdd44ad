/*
 * A wrapper that delays a command in the master's container until the sidecar allows it. The
 * operator puts it before the commands in the container's spec.
 *
 *   hold master COMMAND...    starts the command once this member is primary (`gate: HoldProcess`)
 *   hold preload COMMAND...   starts the command at once
 *   hold liveness COMMAND...  runs a probe's command, or exits with 0 while the probe must not
 *                             fail; the same goes for `startup` and `readiness`
 *   hold idle                 does nothing until SIGTERM, so that its container keeps an image
 *
 * With `durability: OnSync`, `master` and `preload` also add the library to LD_PRELOAD.
 *
 * It asks the sidecar at `hold.sock`, next to this program. The question is this process's PID for
 * `master`, or else the kind of probe. "KIND late" and "KIND passed" report on a probe's command.
 */
#define _GNU_SOURCE
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { USAGE_ERROR = 64, NOT_FOUND = 127 };
#define EXIT_WITH_SUCCESS '0'
#define LIBRARY "/sync-barrier.so"

/* Sends the sidecar one question. Returns its answer, which is one byte, or 0 if none came. */
static char ask_sidecar(const struct sockaddr_un *address, const char *question) {
  const size_t size = strlen(question) + 1;
  const int connection = socket(AF_UNIX, SOCK_STREAM, 0);
  char answer = 0;
  if (connection < 0) return 0;

  if (connect(connection, (const struct sockaddr *)address, sizeof *address) == 0 &&
      send(connection, question, size, MSG_NOSIGNAL) == (ssize_t)size &&
      recv(connection, &answer, 1, 0) != 1) {
    answer = 0;
  }
  close(connection);
  return answer;
}

/*
 * Asks the sidecar until it answers, and returns the answer. `program` is the path of this program.
 * Exits if no socket path can be derived from it.
 */
static char wait_for_answer(const char *program, const char *question) {
  struct sockaddr_un address = {.sun_family = AF_UNIX};
  const char *name = strrchr(program, '/');
  char answer;
  if (!name || snprintf(address.sun_path, sizeof address.sun_path, "%.*s/hold.sock",
                        (int)(name - program), program) >= (int)sizeof address.sun_path) {
    fprintf(stderr, "%s: start it with an absolute path of at most 100 bytes\n", program);
    exit(USAGE_ERROR);
  }

  while (!(answer = ask_sidecar(&address, question))) {
    nanosleep(&(struct timespec){.tv_nsec = 100 * 1000 * 1000}, 0);
  }
  return answer;
}

/*
 * `durability: OnSync`: adds the library next to this program to LD_PRELOAD. The operator can't
 * extend this variable, because it doesn't know the image's value.
 */
static void preload_library(const char *program) {
  const char *name = strrchr(program, '/'), *others = getenv("LD_PRELOAD");
  char *value;
  if (!name || !getenv("METAMASTER_SYNC") || (others && strstr(others, LIBRARY))) return;

  if (asprintf(&value, "%.*s" LIBRARY "%s%s", (int)(name - program), program, others ? ":" : "",
               others ? others : "") < 0 ||
      setenv("LD_PRELOAD", value, 1) < 0) {
    perror(program);
    exit(1);
  }
}

/* Replaces this process with the command. Returns an exit code only if that fails. */
static int execute(char **command) {
  execvp(command[0], command);
  perror(command[0]);
  return NOT_FOUND;
}

/*
 * Runs a probe's command, and returns its exit code. If the command is late because the master
 * waits for barriers, it is killed and counts as passed, before the kubelet's timeout would fail
 * the probe.
 */
static int run_probe(const char *program, const char *kind, char **command) {
  const struct timespec patience = {.tv_nsec = 400 * 1000 * 1000};
  char question[32];
  sigset_t child_signal, mask_before;
  int status;
  pid_t ended;

  sigemptyset(&child_signal);
  sigaddset(&child_signal, SIGCHLD);
  signal(SIGCHLD, SIG_DFL);
  sigprocmask(SIG_BLOCK, &child_signal, &mask_before);
  const pid_t child = fork();
  if (child < 0) {
    perror(program);
    return 1;
  }
  if (child == 0) {
    /* At its time limit, the kubelet kills only the process that it has started. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    setpgid(0, 0);
    sigprocmask(SIG_SETMASK, &mask_before, 0);
    _exit(execute(command));
  }

  snprintf(question, sizeof question, "%s late", kind);
  while ((ended = waitpid(child, &status, WNOHANG)) == 0) {
    const int is_late = sigtimedwait(&child_signal, 0, &patience) < 0;
    if (is_late && wait_for_answer(program, question) == EXIT_WITH_SUCCESS) {
      kill(-child, SIGKILL);
      return 0;
    }
  }
  if (ended < 0) return 1;
  if (WIFSIGNALED(status)) return 128 + WTERMSIG(status);

  snprintf(question, sizeof question, "%s passed", kind);
  if (WEXITSTATUS(status) == 0) wait_for_answer(program, question);
  return WEXITSTATUS(status);
}

/* Waits for SIGTERM, and returns the exit code 0. */
static int wait_for_termination(void) {
  sigset_t termination;
  sigemptyset(&termination);
  sigaddset(&termination, SIGTERM);
  sigprocmask(SIG_BLOCK, &termination, 0);
  return sigwait(&termination, &(int){0});
}

int main(int count, char **arguments) {
  char pid[24];
  if (count == 2 && strcmp(arguments[1], "idle") == 0) return wait_for_termination();
  if (count < 3) {
    fprintf(stderr,
            "usage: /DIRECTORY/hold master|preload|startup|liveness|readiness COMMAND...\n");
    return USAGE_ERROR;
  }

  const int is_master = strcmp(arguments[1], "master") == 0;
  const int is_preload = strcmp(arguments[1], "preload") == 0;
  snprintf(pid, sizeof pid, "%d", getpid());
  if (!is_preload &&
      wait_for_answer(arguments[0], is_master ? pid : arguments[1]) == EXIT_WITH_SUCCESS) {
    return 0;
  }

  if (!is_master && !is_preload) return run_probe(arguments[0], arguments[1], arguments + 2);
  preload_library(arguments[0]);
  return execute(arguments + 2);
}
