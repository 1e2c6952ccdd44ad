#!/bin/sh
# Runs a command in a PID namespace of its own, so that no signal of a test can reach another
# process of the machine, and no process of a test outlives it. A bystander runs beside the command.
# If the bystander has ended too, the exit code is 1.
if [ $$ != 1 ]; then
  # Without root, a PID namespace needs a user namespace.
  for user in "" --map-current-user; do
    unshare="unshare $user --pid --fork --kill-child --mount-proc"
    if $unshare true 2> /dev/null; then exec $unshare sh "$0" "$@"; fi
  done
  # Only `make test-system` has tests that need the namespace (e2e/tools/pod-test.ts).
  exec "$@"
fi

# As process 1, this shell also reaps orphans.
sleep 1000000 < /dev/null > /dev/null 2>&1 &
bystander=$!
"$@"
code=$?
if ! grep -qs '^State:.[RSD]' /proc/$bystander/status; then
  echo "FAILED A signal has hit the bystander, a process that no test had started." >&2
  exit 1
fi
exit $code
