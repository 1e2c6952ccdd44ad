# Process 1 of a container: runs "$@", forwards signals to it, reaps orphaned processes and returns
# the exit code of "$@". Node only waits for processes that it started itself. Works in every POSIX
# sh.
child=
early=
interrupted=1
code=
forward() {
  interrupted=1
  if [ -z "$child" ]; then early=$1; else kill -s "$1" "$child" 2> /dev/null; fi
}
trap 'forward TERM' TERM
trap 'forward HUP' HUP
# Ctrl-C on a terminal reaches both processes: forwarding it would count as a second signal.
if [ -t 0 ]; then trap 'interrupted=1' INT; else trap 'forward INT' INT; fi

# A background job would otherwise get /dev/null as standard input.
exec 3<&0
"$@" <&3 3<&- &
child=$!
exec 3<&-
[ -z "$early" ] || kill -s "$early" "$child" 2> /dev/null

# A trapped signal interrupts `wait`. Once the child's exit code was returned, `wait` returns 127.
while [ $interrupted = 1 ]; do
  interrupted=0
  wait "$child"
  latest=$?
  if [ $latest != 127 ] || [ -z "$code" ]; then code=$latest; fi
done
exit "$code"
