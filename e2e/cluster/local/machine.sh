#!/bin/bash
# machine.sh COMMAND ARGS changes this machine for a local cluster: network, cgroups and processes.
#
# SLOT=0..15 determines all names and addresses: the bridge mm<slot>, the network
# 10.<180+slot>.0.0/16, and the network namespaces and cgroups mm<slot>-node<i>. STATE is the
# folder of the cluster. KUBE is the program `kube`.
#
# /run/metamaster-cluster/<slot>.lock is locked while a test run uses the slot. <slot>.state
# contains the folder of the cluster, also of a killed one.
set -eu
here=$(readlink -f "${BASH_SOURCE[0]}")
run=/run/metamaster-cluster
cgroups=/sys/fs/cgroup
export PATH=$PATH:/usr/sbin:/sbin

set_names() {
  case $SLOT in '' | *[!0-9]*) echo "SLOT=$SLOT is not a slot" >&2; exit 2 ;; esac
  case $STATE in /*/metamaster-cluster-*) ;; *) echo "STATE=$STATE is not the folder of a cluster" >&2; exit 2 ;; esac
  net=10.$((180 + SLOT)) host=10.$((180 + SLOT)).0.1 bridge=mm$SLOT prefix=mm$SLOT-node
}
node_ip() { echo "$net.0.$((10 + $1))"; }
node_pods() { echo "$net.$((64 + $1)).0/24"; }

# --- slots -----------------------------------------------------------------

# guard: takes the slot and prints "ready" or the reason why it can't. Removes the cluster when its
# standard input ends, also if the test run is killed.
guard() {
  mkdir -p "$run"
  exec 8>"$run/$SLOT.lock"
  flock -n 8 || { echo "used by another test run"; exit 0; }
  sweep_one "$SLOT"
  # The default route is no conflict, because our routes are more specific.
  clash=$({ ip -4 route show table all root "$net.0.0/16"; ip -4 route show match "$net.0.0/16" | grep -v ^default; } | head -3 | tr '\n' ';')
  [ -z "$clash" ] || { echo "this machine has other routes in $net.0.0/16: $clash"; exit 0; }
  echo "$STATE" >"$run/$SLOT.new"
  mv "$run/$SLOT.new" "$run/$SLOT.state"
  trap '' PIPE INT TERM HUP
  echo ready
  while read -r _; do :; done
  down >"$run/$SLOT.log" 2>&1
}

# sweep: removes the clusters of test runs that were killed together with their guard.
sweep() {
  local f slot
  for f in "$run"/*.state; do
    [ -e "$f" ] || continue
    slot=$(basename "$f" .state)
    flock -n -E 75 "$run/$slot.lock" "$here" sweep_one "$slot" || [ $? = 75 ] # in use
  done
}
sweep_one() {
  [ -e "$run/$1.state" ] || return 0
  SLOT=$1 STATE=$(cat "$run/$1.state") "$here" down
}

# down: continues after errors. The state file then remains, and the next start retries.
down() {
  local f ns hierarchy failed=0
  for f in "$STATE"/pids/node*; do
    [ ! -e "$f" ] || thaw "${f##*node}" || true
  done
  for f in "$STATE"/pids/*; do
    [ ! -e "$f" ] || stop "$(basename "$f")" || failed=1
  done
  for ns in $(ip netns list | grep -o "^$prefix[0-9]*"); do
    ip link del "$bridge-n${ns#"$prefix"}" 2>/dev/null || true
    ip netns del "$ns" || failed=1
  done
  ip link del "$bridge" 2>/dev/null || true # also deletes its routes
  ip route del unreachable "$net.0.0/16" 2>/dev/null || true
  for hierarchy in $(hierarchies); do
    find "$hierarchy/$prefix"* -depth -type d -exec rmdir {} + 2>/dev/null || true
  done
  untune || failed=1
  rm -rf --one-file-system "$STATE" || failed=1
  [ $failed = 0 ] && rm -f "$run/$SLOT.state"
}

# tune: several nodes need more than 128 inotify instances, and kubelets change other settings. The
# last cluster restores all of them.
tune() {
  exec 7>"$run/sysctl.lock"
  flock -w 30 7
  if [ ! -e "$run/sysctl.conf" ]; then
    sysctl fs.inotify.max_user_instances kernel.panic kernel.panic_on_oops vm.overcommit_memory vm.panic_on_oom >"$run/sysctl.new"
    mv "$run/sysctl.new" "$run/sysctl.conf"
  fi
  [ "$(sysctl -n fs.inotify.max_user_instances)" -ge 8192 ] || sysctl -qw fs.inotify.max_user_instances=8192
  exec 7>&-
}
untune() {
  exec 7>"$run/sysctl.lock"
  flock -w 30 7
  if [ -e "$run/sysctl.conf" ] && [ -z "$(find "$run" -name '*.state' ! -name "$SLOT.state")" ]; then
    sysctl -qp "$run/sysctl.conf"
    rm "$run/sysctl.conf"
  fi
  exec 7>&-
}

# --- network -----------------------------------------------------------------

# network NODES: connects the nodes, and creates their cgroups. Packets to unknown addresses are
# rejected, so none leaves this machine.
network() {
  local i j ns
  tune
  # By default a bridge has the lowest MAC address of its ports. If that port disappears, the other
  # nodes can't reach this machine until their ARP entries expire, which takes about half a minute.
  ip link add "$bridge" address "$(printf '02:6d:6d:00:00:%02x' "$SLOT")" type bridge
  ip addr add "$host/24" dev "$bridge"
  ip link set "$bridge" up
  ip route add unreachable "$net.0.0/16"
  for i in $(seq "$1"); do
    ns=$prefix$i
    ip netns add "$ns"
    ip link add "$bridge-n$i" type veth peer name eth0 netns "$ns"
    ip link set "$bridge-n$i" master "$bridge" up
    ip -n "$ns" link set lo up
    ip -n "$ns" addr add "$(node_ip "$i")/24" dev eth0
    ip -n "$ns" link set eth0 up
    ip -n "$ns" route add "$net.128.0/17" via "$host" # kube-proxy redirects these packets first
    ip route add "$(node_pods "$i")" via "$(node_ip "$i")"
    for j in $(seq "$1"); do
      [ "$j" = "$i" ] || ip -n "$ns" route add "$(node_pods "$j")" via "$(node_ip "$j")"
    done
    create_cgroup "$ns"
  done
}

unplug() { ip link set "$bridge-n$1" down; }
# unplug_from NODE api-server|dns|host|members|pods[=ADDRESS]: disconnects the node and its pods.
# `host` stands for servers of the test process, except DNS.
unplug_from() {
  local table=api_server there="ip daddr $host tcp dport 6443 drop" back="ip saddr $host tcp sport 6443 drop"
  if [ "$2" = host ]; then
    # Only connections from the node. The API server and the tests can still connect to it.
    table=host
    there="ip daddr $host tcp dport != { 53, 6443 } ct direction original drop"
    back="ip saddr $host tcp sport != { 53, 6443 } ct direction reply drop"
  elif [ "$2" = dns ]; then
    table=dns there="udp dport 53 drop" back="tcp dport 53 drop"
  elif [ "$2" = members ]; then
    table=members there="tcp dport 8399 drop" back="tcp sport 8399 drop"
  elif [ "${2%=*}" = pods ]; then
    local own=$net.$((64 + $1)).0/24 all=$net.64.0/18 cut=${2#*=}
    [ "$cut" != pods ] || cut=$own
    table=pods
    there="ip saddr $cut ip daddr $all ip daddr != $own drop"
    back="ip daddr $cut ip saddr $all ip saddr != $own drop"
  fi
  ip netns exec "$prefix$1" nft -f - <<END
table inet metamaster_cut_$table {
  chain out { type filter hook output priority -10; $there; }
  chain in { type filter hook input priority -10; $back; }
  chain through { type filter hook forward priority -10; $there; $back; }
}
END
}
plug() {
  local table
  ip link set "$bridge-n$1" up
  for table in api_server dns host members pods; do ip netns exec "$prefix$1" nft delete table inet metamaster_cut_$table 2>/dev/null || true; done
}

# --- cgroups -----------------------------------------------------------------

# Version 2 has one hierarchy. Version 1 has one for each controller, such as the freezer. A machine
# in hybrid mode has its controllers in version 1.
is_v2() { [ -e "$cgroups/cgroup.controllers" ]; }
hierarchies() { if is_v2; then echo "$cgroups"; else printf '%s\n' "$cgroups"/*; fi; }
# node_cgroup NODE: prints the folder of the cgroup that can freeze the node.
node_cgroup() { if is_v2; then echo "$cgroups/$prefix$1"; else echo "$cgroups/freezer/$prefix$1"; fi; }

# create_cgroup NAME: creates the cgroup of a node, with all controllers, as the kubelet requires.
create_cgroup() {
  local hierarchy f
  if is_v2; then
    prepare_cgroups
    mkdir -p "$cgroups/$1"
    # This also keeps systemd from disabling the controllers that it doesn't use itself.
    enable_controllers "$cgroups/$1"
    return
  fi
  for hierarchy in $(hierarchies); do
    [ "$hierarchy" != "$cgroups/unified" ] || continue
    mkdir -p "$hierarchy/$1"
    [ ! -e "$hierarchy/cpuset.cpus" ] || for f in cpuset.cpus cpuset.mems; do cat "$hierarchy/$f" >"$hierarchy/$1/$f"; done
  done
}

# prepare_cgroups: with version 2, makes all controllers available to new cgroups.
#
# Only the machine's root cgroup may both contain processes and enable controllers for its children.
# The root that a container sees is an ordinary cgroup, so its processes first move to a child.
prepare_cgroups() {
  local p
  is_v2 || return 0
  if [ -e "$cgroups/cgroup.type" ]; then # the machine's root has no such file
    mkdir -p "$cgroups/init"
    for p in $(<"$cgroups/cgroup.procs"); do
      echo "$p" 2>/dev/null >"$cgroups/init/cgroup.procs" || true # it may have exited
    done
  fi
  enable_controllers "$cgroups"
}
# enable_controllers FOLDER: passes all controllers of a cgroup on to its children.
enable_controllers() { sed 's/[^ ][^ ]*/+&/g' "$1/cgroup.controllers" >"$1/cgroup.subtree_control"; }

# set_freezer FOLDER FROZEN|THAWED: suspends or resumes a cgroup and its descendants.
set_freezer() {
  if ! is_v2; then
    echo "$2" >"$1/freezer.state"
  elif [ "$2" = FROZEN ]; then
    echo 1 >"$1/cgroup.freeze"
  else
    echo 0 >"$1/cgroup.freeze"
  fi
}
# freezer NODE FROZEN|THAWED: suspends or resumes all processes of a node.
freezer() { set_freezer "$(node_cgroup "$1")" "$2"; }

# pod_freezer NODE UID FROZEN|THAWED: suspends or resumes a pod.
pod_freezer() {
  local group
  group=$(find "$(node_cgroup "$1")" -type d -name "pod$2")
  [ -n "$group" ] || { echo "node$1 has no pod with the UID $2" >&2; return 1; }
  set_freezer "$group" "$3"
}
# thaw NODE: resumes the node and all its pods. With version 1, suspended processes can't be killed.
thaw() {
  local group
  for group in $(find "$(node_cgroup "$1")" -type d); do
    set_freezer "$group" THAWED || [ ! -d "$group" ] # the kubelet may have removed it
  done
}

# --- processes, identified by process id and start time ------------------------

# start NAME COMMAND...: records the process before it runs the command, so that none gets lost.
start() {
  local file=$STATE/pids/$1
  shift
  echo "$$ $(started $$)" >"$file.new"
  mv "$file.new" "$file"
  exec "$@"
}
started() { sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d' ' -f20; }
gone() { [ ! -e "/proc/$1" ] || grep -q '^State:[[:space:]]*Z' "/proc/$1/status" 2>/dev/null; } # a zombie counts as gone

# pid NAME: prints the process id, or nothing if the process has ended.
pid() {
  local p s
  [ -e "$STATE/pids/$1" ] && read -r p s <"$STATE/pids/$1" || return 1
  [ -n "$p" ] && [ "$(started "$p")" = "$s" ] && ! gone "$p" && echo "$p"
}

# stop NAME: kills the process and waits for its end. The first process of a node dies with its
# parent and ends after all others of the node.
stop() {
  local p all end
  p=$(pid "$1") || { rm -f "$STATE/pids/$1"; return 0; }
  all="$p $(pgrep -P "$p" || true)"
  kill -KILL "$p"
  end=$((SECONDS + 30))
  for p in $all; do
    until gone "$p"; do
      [ $SECONDS -lt $end ] || { echo "$1 (process $p) still runs after SIGKILL" >&2; return 1; }
      sleep 0.02
    done
  done
  rm -f "$STATE/pids/$1"
}

# --- nodes -------------------------------------------------------------------

# boot NODE: starts the node. After a crash the node has the same disk.
boot() {
  local hierarchy
  # The kubelet would wait 3 s for each dead container whose cgroup still exists.
  for hierarchy in $(hierarchies); do
    find "$hierarchy/$prefix$1" -mindepth 1 -depth -type d -exec rmdir {} + 2>/dev/null || true
  done
  start "node$1" nsenter --net="/run/netns/$prefix$1" \
    unshare --mount --pid --fork --kill-child --uts --ipc --propagation private "$here" init "$1"
}
# on NODE COMMAND...: runs a command in the namespaces of a node.
on() {
  local p i=$1
  shift
  p=$(pid "node$i") && p=$(pgrep -P "$p" | head -1) || { echo "node$i is not running" >&2; return 1; }
  exec nsenter -t "$p" -m -p -n -u -i "$@"
}
# kubelet_signal NODE STOP|CONT: suspends or resumes only the kubelet.
kubelet_signal() { pkill -"$2" -f "kubelet --config=$STATE/node$1/kubelet.json"; }
# proxy_signal NODE STOP|CONT: suspends or resumes only kube-proxy.
proxy_signal() { pkill -"$2" -f "kube-proxy --config=$STATE/node$1/proxy.json"; }
# unload NODE IMAGE: removes an image's name.
unload() { on "$1" ctr -n k8s.io images rm "$2"; }
# load NODE TAR: imports images.
load() { on "$1" ctr -n k8s.io images import "$2"; }

# init NODE: the first process of a node. Runs containerd, the kubelet and kube-proxy with their
# usual paths on a separate disk.
init() {
  local i=$1 d dir=$STATE/node$1 group
  # Join the node's cgroup, so that the freezer suspends the whole node. Version 2 allows processes
  # only in a child of it.
  group=$(node_cgroup "$i")/system
  mkdir -p "$group"
  echo 0 >"$group/cgroup.procs"
  mount -t proc proc /proc
  mount -t tmpfs tmpfs /run
  for d in lib/containerd lib/kubelet lib/cni log; do
    mkdir -p "/var/$d" "$dir/$d"
    mount --bind "$dir/$d" "/var/$d"
    mount --make-private "/var/$d" # otherwise mounts below it appear twice
  done
  mount --make-rshared /
  hostname "node$i"
  service containerd containerd --config "$dir/containerd.toml"
  until ctr version >/dev/null 2>&1; do sleep 0.1; done
  [ -e "$dir/booted" ] || ctr -n k8s.io images import "$STATE/pause.tar"
  touch "$dir/booted"
  service kubelet "$KUBE" kubelet --config="$dir/kubelet.json" --kubeconfig="$STATE/node$i.conf" \
    --hostname-override="node$i" --node-ip="$(node_ip "$i")"
  service kube-proxy "$KUBE" kube-proxy --config="$dir/proxy.json" --hostname-override="node$i"
  wait
}
# service NAME COMMAND...: restarts the command whenever it ends.
service() {
  local n=$1
  shift
  while :; do "$@" >>"$dir/log/$n.log" 2>&1 || true; sleep 1; done &
}

case $1 in sweep | sweep_one | prepare_cgroups) ;; *) set_names ;; esac
"$@"
