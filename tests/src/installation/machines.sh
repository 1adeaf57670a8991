#!/usr/bin/env bash
# Makes four empty machines beside the shell of a page, in its namespaces: machines.sh FOLDER
#
# A machine has its own network, and its own folders for settings, data and logs, which are kept below FOLDER. The
# programs in tools/ take the place of ssh, apt and systemd. The packages' own scripts run unchanged.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
checkout=$here/../../..
packages=$checkout/deploy/packages
folder=$1
usr=$folder/usr
private=(/etc/{oarlock,oarlock-archive,systemd,nginx,prometheus} /var/lib/{oarlock,oarlock-archive,nginx,prometheus}
  /var/log /run)

# Oarlock's files are on all machines from the start.
install -D -t "$usr/bin" "$here"/tools/*
ln -s "$HOME"/.cache/oarlock/target/bin/oarlock{,d} "$usr/bin"
install -D -t "$usr/sbin" "$packages"/service/oarlock-{setup,restart}
install -D -t "$usr/lib/oarlock" "$packages"/service/common.sh "$packages"/debian/oarlock-server.postinst
install -D -t "$usr/lib/systemd/system" "$packages"/service/oarlock.service
mount -t tmpfs -o mode=755 documents /usr/share/doc
"$packages/manual.py" /usr/share/doc/oarlock
mkdir "$folder/desk"
touch "$folder"/desk/oarlock{,-server}_0_amd64.deb

# The namespace has only one user, so the service's user is another name of root.
{ grep -v ^oarlock: /etc/passwd; echo oarlock:x:0:0::/var/lib/oarlock:/bin/false; } >"$folder/passwd"
{ grep -v ^oarlock: /etc/group; echo oarlock:x:0:; } >"$folder/group"
for file in passwd group; do mount --bind "$folder/$file" "/etc/$file"; done
# A container's policy forbids packages to restart their services.
if [ -e /usr/sbin/policy-rc.d ]; then mount --bind /bin/true /usr/sbin/policy-rc.d; fi
mkdir -p "${private[@]}"

ip link add bridge0 type bridge
ip address add 10.0.0.254/24 dev bridge0
ip link set bridge0 up
for number in 1 2 3 9; do
  machine=$folder/10.0.0.$number
  mkdir -p "$machine"/{root,run/systemd/system,etc/systemd/system}
  mkfifo "$machine/run/starts"
  unshare --net --mount "$here/init.sh" "$machine" "$usr" "${private[@]}" >"$machine/init.log" 2>&1 &
  until [ -e "$machine/pid" ]; do
    kill -0 $! || { cat "$machine/init.log"; exit 1; }
    sleep 0.02
  done
  ip address del "10.0.0.$number/32" dev lo
  ip link add "host$number" type veth peer name eth0 netns $!
  ip link set "host$number" master bridge0 up
  nsenter --net --target $! ip -batch - <<<"address add 10.0.0.$number/24 dev eth0
    link set eth0 up
    link set lo up"
done
