/**
 * The longest sleep, in hundredths of a second. Timers stand still while the machine is suspended,
 * so the uptime is compared with the deadline this often.
 */
const sleepMax = 200;

/**
 * The content of the watchdog's file. It has a fixed length, and the value twice, because a read
 * may overlap a write.
 *
 * - A number: the group may run until /proc/uptime reads this many hundredths of a second.
 * - `forever`: the group may run as long as stdin is open.
 * - `end`: the group is gone, exit.
 */
export function deadlineRecord(deadline: number | "forever" | "end"): string {
  return `${`${deadline}`.padEnd(16).repeat(2)}\n`;
}

/**
 * Kills the master's process group when the sidecar is dead or late (docs/decisions/0007). Runs in
 * any POSIX sh on Linux whose sleep(1) takes fractions (coreutils, busybox).
 *
 * - $1 is the process group, and descriptor 3 a file with a `deadlineRecord`.
 * - A line on stdin ends the sleep. Only an earlier deadline needs that.
 * - End of file on stdin means that the sidecar is dead.
 *
 * It reads the clock before the file, so it never kills for a deadline that was moved in time. It
 * reads the file again after each sleep, so it may lose a line. Any failure ends in the kill. It
 * spares only a process that has got the same ID later, and so has another start time.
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
kill_unless_reused() {
  start_of $1
  [ -n "$start" ] && [ "$start" != "$2" ] || kill -s KILL -- "$3"
} 2> /dev/null
start_of $pgid
master_start=$start
exec 4<&0
trap 'kill_unless_reused $pgid "$master_start" -$pgid; exit 0' EXIT
echo ready
while read -r up rest < /proc/uptime && read -r deadline copy < $file; do
  [ "$deadline" = "$copy" ] || continue
  case $deadline in
    end) trap - EXIT; exit 0 ;;
    forever) left=${sleepMax} ;;
    *) left=$(( deadline - \${up%.*} * 100 - 1\${up#*.} + 100 )) ;;
  esac
  [ "$left" -gt 0 ] || break
  [ "$left" -le ${sleepMax} ] || left=${sleepMax}
  sleep $((left / 100)).$((left / 10 % 10))$((left % 10)) &
  timer=$!
  start_of $timer
  { read -r line <&4 || echo 0 0 > $file; kill_unless_reused $timer "$start" $timer; } &
  reader=$!
  wait $timer
  kill -s KILL $reader
  wait $reader
done 2> /dev/null
`;

/** Waits for the watchdog before it executes the user's command. */
export const launchScript = `read -r go <&3 || exit 0; exec 3<&-; exec "$@"`;
