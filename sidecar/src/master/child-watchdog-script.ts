/** Messages are padded with blanks to this length, so that one read returns exactly one. */
export const watchdogMessageBytes = 24;

/**
 * The longest wait for a message, in hundredths of a second. Timers stand still while the machine
 * is suspended, so the uptime is compared with the deadline this often.
 */
const waitMax = 200;

/**
 * Kills the master's process group when the sidecar is dead or late (docs/decisions/0007). Runs in
 * any POSIX sh on Linux with timeout(1) and dd(1) (coreutils, busybox). $1: the process group.
 * Messages on stdin:
 *
 * - `until N`: the group may run until /proc/uptime reads N hundredths of a second. The time is
 *   absolute, so a delayed message grants nothing.
 * - `forever`: the group may run as long as stdin is open.
 * - `end`: the group is gone, exit. End of file without it means that the sidecar is dead.
 *
 * The script has no traps and no background timers: whatever fails in it leads to the kill.
 */
export const watchdogScript = `
pgid=$1
for tool in timeout dd; do command -v $tool > /dev/null || { echo "there is no $tool"; exit 1; }; done
fine=1
timeout 0.5 true 2> /dev/null || fine=0
deadline=
echo ready
while :; do
  if [ -z "$deadline" ]; then
    message=$(dd bs=${watchdogMessageBytes} count=1 2> /dev/null)
  else
    read -r up rest < /proc/uptime
    left=$(( deadline - \${up%.*} * 100 - 1\${up#*.} + 100 ))
    [ "$left" -gt 0 ] || break
    [ "$left" -le ${waitMax} ] || left=${waitMax}
    seconds=$((left / 100))
    if [ $fine = 1 ]; then seconds=$seconds.$(printf %02d $((left % 100))); else [ "$seconds" -gt 0 ] || break; fi
    message=$(timeout "$seconds" dd bs=${watchdogMessageBytes} count=1 2> /dev/null)
    # The wait is over: 124 with coreutils, 143 with busybox.
    case $?$message in 124 | 143) continue ;; esac
  fi
  case $message in
    "until "*) deadline=\${message#until }; deadline=\${deadline%% *} ;;
    forever*) deadline= ;;
    end*) exit 0 ;;
    *) break ;;
  esac
done
kill -s KILL -- "-$pgid" 2> /dev/null
exit 0
`;

/** Waits for the watchdog before it executes the user's command. */
export const launchScript = `read -r go <&3 || exit 0; exec 3<&-; exec "$@"`;
