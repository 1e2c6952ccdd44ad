#!/bin/sh
# Stands in for systemd, which needs the host's cgroups. It lets systemd check the unit, and runs the
# unit's command with its user and variables. It applies no sandbox, and a timer never fires.
set -eu
case "$*" in "enable --now "* | "start "* | "restart "* | "stop "* | "kill -s KILL "*) ;; *) exit 2 ;; esac
for unit; do :; done
case $unit in *.timer) ;; *) unit=$unit.service ;; esac
case $1 in stop | kill)
  pid=$(cat "/run/$unit.main")
  if [ "$1" = stop ]; then kill "$pid"; else kill -s KILL "$pid"; fi
  while [ -e "/proc/$pid" ]; do sleep 0.1; done
  exit
  ;;
esac

file=/etc/systemd/system/$unit
if [ -e "$file" ]; then
  systemd-analyze verify --recursive-errors=no "$file"
else
  file=/lib/systemd/system/$unit
fi
[ "$1" != enable ] || /bin/systemctl --root=/ enable "$unit"
case $unit in *.timer) exec test -e "${file%.timer}.service" ;; esac

value() { sed -n "s/^$1=//p" "$file"; }
user=$(value User)
cd "/$(value WorkingDirectory)"
script="set -a; export USER=${user:=root} $(value Environment)
$(value EnvironmentFile | sed -n 's|^/|. /|p')
exec setpriv --reuid=$user --regid=$user --init-groups $(value ExecStart)"
# A service doesn't get the variables of the shell.
set -- env -i "PATH=$PATH" $(env | grep _ENDPOINT=) sh -c "$script"
[ "$(value Type)" != oneshot ] || exec "$@"
setsid "$@" </dev/null >>"$JOURNAL" 2>&1 &
echo $! >"/run/$unit.main"
