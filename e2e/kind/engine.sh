#!/bin/bash
# A Docker engine from Debian 13 that changes neither this machine's network nor its kernel settings.
#
#   STATE=DIR engine.sh install        makes the engine's root file system in DIR/engine
#   STATE=DIR engine.sh start          starts it, and shares DIR with it
#   STATE=DIR engine.sh run COMMAND    runs a command next to the engine, in DIR
#   STATE=DIR engine.sh stop           ends all its processes and removes its cgroups
#
# The engine has its own mount, network, process and cgroup namespaces. It can reach only the Debian
# mirror and the npm registry that this machine is configured to use.
set -euo pipefail
: "${STATE:?set STATE to a folder with 15 GB of room}"
here=$(readlink -f "$0")
root=$STATE/engine
group=metamaster-engine-$(cksum <<<"$STATE" | cut -d ' ' -f 1)
# Inside the engine, these addresses lead to the Debian mirror and to the npm registry.
debian_relay=10.254.0.1
npm_relay=10.254.0.2

debian_mirror() { apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p; }
hierarchies() { ls /sys/fs/cgroup; }
join_cgroups() { for each in $(hierarchies); do echo $$ >"/sys/fs/cgroup/$each/$group/cgroup.procs"; done; }

# Prints HOST:PORT of a URL.
address_of() {
  node -e 'const { hostname, port, protocol } = new URL(process.argv[1]);
    console.log(`${hostname}:${port || (protocol === "https:" ? 443 : 80)}`)' "$1"
}

# bootstrap TARGET OPTION...: makes a minimal Debian 13, as a folder or a tar file.
bootstrap() {
  local partial=$STATE/partial-$1
  [ ! -e "$STATE/$1" ] || return 0
  rm -rf --one-file-system "$partial"
  unshare --mount mmdebstrap --quiet --variant=minbase "${@:2}" \
    --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/man/*' \
    trixie "$partial" "deb $(debian_mirror) trixie main"
  mv "$partial" "$STATE/$1"
}

do_install() {
  # A fresh machine may have no package lists, and apt names its mirrors only for those it has.
  [ -n "$(debian_mirror)" ] || apt-get update -qq
  mkdir -p "$STATE/bin"
  bootstrap slim.tar
  bootstrap engine --include=docker.io,docker-cli,docker-buildx,iptables,iproute2,socat,dnsmasq-base,procps,zsh
}

do_start() {
  local each debian npm
  debian=$(address_of "$(debian_mirror)")
  npm=$(address_of "$(npm config get registry)")
  for each in $(hierarchies); do mkdir -p "/sys/fs/cgroup/$each/$group"; done
  for each in cpus mems; do cat "/sys/fs/cgroup/cpuset/cpuset.$each" >"/sys/fs/cgroup/cpuset/$group/cpuset.$each"; done
  echo 10G >"/sys/fs/cgroup/memory/$group/memory.limit_in_bytes"

  setsid "$here" outer "$debian" "$npm" >"$STATE/engine.log" 2>&1 </dev/null &
  for _ in $(seq 120); do
    if "$here" run docker info >/dev/null 2>&1; then return; fi
    sleep 0.5
  done
  echo "The Docker engine did not start:" >&2
  tail -n 20 "$STATE/engine.log" >&2
  exit 1
}

# Becomes the parent of the engine's process namespace, which ends when this process does.
do_outer() {
  join_cgroups
  echo $$ >"$STATE/engine.pid"
  exec unshare --pid --fork --kill-child --mount --propagation private --cgroup --uts --ipc "$here" relay "$@"
}

# Starts the two relays, which stay in this machine's network, and then leaves that network.
do_relay() {
  socat "UNIX-LISTEN:$STATE/debian.sock,fork,unlink-early,backlog=256" "TCP:$1" &
  socat "UNIX-LISTEN:$STATE/npm.sock,fork,unlink-early,backlog=256" "TCP:$2" &
  exec unshare --net "$here" mount "$@"
}

do_mount() {
  local each
  mount --bind "$root" "$root"
  mount -t proc proc "$root/proc"
  # Only the network's settings belong to a namespace. Docker would change others for the machine.
  mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
  mount --rbind "$root/proc/sys" "$root/proc/sys"
  mount -o remount,bind,ro "$root/proc/sys"
  mount -t sysfs sysfs "$root/sys"
  mount --rbind /dev "$root/dev"
  mount -t tmpfs tmpfs "$root/run"
  mount -t tmpfs tmpfs "$root/sys/fs/cgroup"
  for each in $(hierarchies); do
    mkdir "$root/sys/fs/cgroup/$each"
    case $each in
      unified) mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup/$each" ;;
      systemd) mount -t cgroup -o none,name=systemd cgroup "$root/sys/fs/cgroup/$each" ;;
      *) mount -t cgroup -o "$each" cgroup "$root/sys/fs/cgroup/$each" ;;
    esac
  done
  mkdir -p "$root$STATE" "$root/lib/modules" "$root/old" "$root/etc/docker"
  mount --bind "$STATE" "$root$STATE"

  echo "nameserver $debian_relay" >"$root/etc/resolv.conf"
  echo "127.0.0.1 localhost" >"$root/etc/hosts"
  # Docker Desktop and new installations of Docker Engine keep their images in containerd.
  echo '{ "features": { "containerd-snapshotter": true } }' >"$root/etc/docker/daemon.json"
  cp "$here" "$root/engine.sh"
  # runc can't work below a chroot, so the root is moved. The relays keep the old one.
  exec unshare --mount sh -ec 'cd "$1" && shift && pivot_root . old && cd / && exec /engine.sh serve "$@"' sh "$root" "$@"
}

# listen ADDRESS HOST:PORT NAME: passes connections to the relay of that name.
listen() {
  ip address replace "$1/32" dev lo
  socat "TCP-LISTEN:${2#*:},bind=$1,fork,reuseaddr,backlog=256" "UNIX:$STATE/$3.sock" &
}

do_serve() {
  umount --lazy /old
  mount --make-rshared /
  update-alternatives --quiet --set iptables /usr/sbin/iptables-legacy
  update-alternatives --quiet --set ip6tables /usr/sbin/ip6tables-legacy
  ip link set lo up
  listen $debian_relay "$1" debian
  # One cache may serve both, and then its name can have only one address.
  if [ "${1%:*}" = "${2%:*}" ]; then npm_relay=$debian_relay; fi
  [ "$1" = "$2" ] || listen $npm_relay "$2" npm
  dnsmasq --no-resolv --no-hosts --bind-interfaces --listen-address=$debian_relay --local=/#/ \
    --host-record="${1%:*},$debian_relay" --host-record="${2%:*},$npm_relay"
  dockerd &
  wait
}

do_run() {
  local pid policy=
  pid=$(pgrep -P "$(cat "$STATE/engine.pid")")
  # Until the engine has moved its root, a command would find this machine's Docker socket.
  [ "/proc/$pid/root" -ef "$root" ] || { echo "The Docker engine in $STATE does not run." >&2 && exit 1; }
  [ ! -e "$STATE/policy.json" ] || policy=$STATE/policy.json
  join_cgroups
  exec nsenter --target "$pid" --mount --pid --net --uts --ipc --cgroup env -i -C "$STATE" \
    HOME=/run TERM=dumb PATH="$STATE/bin:/usr/sbin:/usr/bin" EXPERIMENTAL_BUILDKIT_SOURCE_POLICY="$policy" "$@"
}

# It also removes what a killed run has left, so it trusts the cgroup and not the file engine.pid.
do_stop() {
  local each
  rm -f "$STATE/engine.pid"
  for _ in $(seq 120); do
    compgen -G "/sys/fs/cgroup/*/$group" >/dev/null || return 0
    xargs --no-run-if-empty kill -KILL 2>/dev/null <"/sys/fs/cgroup/pids/$group/cgroup.procs" || true
    for each in $(hierarchies); do find "/sys/fs/cgroup/$each/$group" -depth -type d -exec rmdir {} + 2>/dev/null || true; done
    sleep 0.5
  done
  echo "Some cgroups named $group remain." >&2
  exit 1
}

command=$1
shift
"do_$command" "$@"
