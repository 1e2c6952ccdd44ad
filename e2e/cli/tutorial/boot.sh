#!/bin/sh
# Process 1 of a machine, in new namespaces. All that the tutorial writes stays in its memory.
set -eu
name=$1 shared=$2 clone=$3 kvrocks=$4 installed=$5
[ $$ = 1 ]
hostname "$name"
ip link set lo up
mkdir -p "$shared/$name/disk" "$shared/$name/etc/metamaster"
mount -t tmpfs disk "$shared/$name/disk"
cd "$shared/$name/disk"
mkdir -p etc work run var/lib usr/local/bin opt/clone opt/installed opt/kvrocks opt/metamaster/bin
mount --rbind "$clone" opt/clone
mount --rbind "$installed" opt/installed
mount --bind "$kvrocks" opt/kvrocks
ln -s /opt/installed/dist/bin/metamaster opt/metamaster/bin/
cp "$installed/release/metamaster.service" opt/metamaster/
ln -s /opt/metamaster/bin/metamaster /opt/kvrocks/bin/kvrocks usr/local/bin/
install "$clone/e2e/cli/tutorial/systemctl.sh" usr/local/bin/systemctl
printf '#!/bin/sh\ncp "$1" "%s/${2%%%%:*}${2#*:}"\n' "$shared" >usr/local/bin/scp
chmod +x usr/local/bin/scp
for path in run var/lib usr/local/bin opt; do mount --rbind $path /$path; done
mount -t overlay etc -o lowerdir=/etc,upperdir=etc,workdir=work /etc
# Only this folder can be reached with scp.
mkdir -p /etc/metamaster
mount --bind "$shared/$name/etc/metamaster" /etc/metamaster
printf '127.0.0.1 localhost\n10.0.0.1 m1\n10.0.0.2 m2\n10.0.0.3 m3\n10.0.0.4 lb\n' >/etc/hosts
echo booted
# Reaps orphans, and ends with the test.
cat
