/**
 * The longest sleep, in hundredths of a second. Timers stand still while the machine is suspended,
 * so the uptime is compared with the deadline this often.
 */
const sleepMax = 200;
/**
 * The sleep during a pause, in hundredths of a second. SIGSTOP is repeated this often, because
 * systemd and shells send SIGCONT.
 */
const pausedSleep = 5;

/**
 * Formats a deadline for the file that the watchdog reads. The line has a fixed length and contains
 * the value twice, so that the watchdog can detect a read that overlaps a write.
 *
 * - A number: the process group may run until /proc/uptime reads this many hundredths of a second.
 * - `forever`: the group may run as long as the watchdog's stdin is open.
 * - `end`: the group is gone, so the watchdog exits.
 */
export function deadlineRecord(deadline: number | "forever" | "end"): string {
  const padded = String(deadline).padEnd(16);
  return `${padded}${padded}\n`;
}

/**
 * The shell script that pauses the master's process group while its deadline has passed, and kills
 * it if the sidecar dies. It runs in any POSIX sh on Linux whose sleep(1) takes fractions
 * (coreutils, busybox).
 *
 * - $1 is the process group, and descriptor 3 is a file with a `deadlineRecord`.
 * - A line on stdin wakes the script. That is needed only if it may sleep past the deadline.
 * - End of file on stdin means that the sidecar is dead.
 * - It prints `ready` at its start, and `paused DEADLINE` once for each deadline that has passed.
 *
 * The script reads the clock before the file, so it never pauses for a deadline that was extended
 * in time. It reads the file again after each sleep, so losing a line of stdin does no harm. It
 * begins by assuming that an earlier watchdog has paused the group. If anything fails, it kills the
 * group. It spares only a process that has reused the ID, which it recognizes by a different start
 * time.
 */
export const watchdogScript = `
pgid=$1
file=/proc/self/fd/3
sleep 0.001 2> /dev/null || { echo "there is no sleep that takes fractions of a second"; exit 1; }
read -r deadline < $file || { echo "it can't read $file"; exit 1; }
start_of() {
  start=
  read -r stat < /proc/$1/stat && set -- \${stat##*) } && start=\${20}
} 2> /dev/null
signal_unless_reused() {
  start_of $2
  [ -n "$start" ] && [ "$start" != "$3" ] || kill -s $1 -- "$4"
} 2> /dev/null
signal_master() {
  signal_unless_reused $1 $pgid "$master_start" -$pgid
}
start_of $pgid
master_start=$start
paused=unknown
exec 4<&0
trap '' PIPE
trap 'signal_master KILL; exit 0' EXIT
echo ready
while read -r up rest < /proc/uptime && read -r deadline copy < $file; do
  [ "$deadline" = "$copy" ] || continue
  case $deadline in
    end) trap - EXIT; exit 0 ;;
    dead) break ;;
    forever) left=${sleepMax} ;;
    *) left=$(( deadline - \${up%.*} * 100 - 1\${up#*.} + 100 )) ;;
  esac
  if [ "$left" -le 0 ]; then
    signal_master STOP
    [ "$paused" = "$deadline" ] || echo "paused $deadline"
    paused=$deadline
    left=${pausedSleep}
  elif [ -n "$paused" ]; then
    signal_master CONT
    paused=
    continue
  fi
  [ "$left" -le ${sleepMax} ] || left=${sleepMax}
  sleep $((left / 100)).$((left / 10 % 10))$((left % 10)) &
  timer=$!
  start_of $timer
  { read -r line <&4 || echo dead dead > $file; signal_unless_reused KILL $timer "$start" $timer; } &
  reader=$!
  wait $timer
  kill -s KILL $reader
  wait $reader
done 2> /dev/null
`;

/**
 * The shell script that executes the user's command once it gets a line on descriptor 3. The
 * sidecar sends that line when the watchdog is ready.
 */
export const launchScript = `read -r go <&3 || exit 0; exec 3<&-; exec "$@"`;
