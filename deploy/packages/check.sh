#!/usr/bin/env bash
# Uses the packages in the folder DIST as the manual says: deploy/packages/check.sh DIST [PART...]
#
# The parts are files in check/: debian, cluster, life, restore, tarball, image, kubernetes, helm. They run in containers, on a
# network without a way out, and change nothing on this machine. This needs root, and deploy/setup.sh --check-packages.
# The part `year` runs only by `make year`, which puts the files of check/year/prepare.sh into OARLOCK_CHECK_YEAR.
# Debian is downloaded from this machine's own apt source. If OARLOCK_CHECK_DEBIAN names a folder, it is kept there.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
export OARLOCK_SERVERS=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}

# The run of one part, in its own namespaces. All processes and mounts end with it.
if [ "${1:-}" = --part ]; then
  part=$2 dist=$3 debian=$4 work=$5
  # shellcheck source=deploy/packages/check/common.sh
  . "$here/check/common.sh"
  # shellcheck source=/dev/null
  . "$here/check/$part.sh"
  exit
fi

[ -e "${1:-}/SHA256SUMS" ] ||
  { echo "usage: $0 DIST [PART...], where DIST is the folder of \`make packages\`" >&2; exit 2; }
[ "$(id -u)" -eq 0 ] ||
  exec sudo --preserve-env=OARLOCK_{SERVERS,REQUIRE,CHECK_{DEBIAN,SEED,ONLY,YEAR}} "$0" "$@"
dist=$(realpath "$1")
shift
all=(debian cluster life restore tarball image kubernetes helm)
[ $# -gt 0 ] || set -- "${all[@]}"
time_limit=1h
[ -z "${OARLOCK_CHECK_YEAR:-}" ] || all=(year) time_limit=2h
for part; do
  [[ " ${all[*]} " == *" $part "* ]] || { echo "there is no part $part; there are: ${all[*]}" >&2; exit 2; }
done
(cd "$dist" && sha256sum --check --quiet SHA256SUMS)

# Not in /tmp, which may be in memory: members must write to a disk.
scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/oarlock-check-XXXXXX")
chmod 755 "$scratch"
# Each container's systemd manages a control group below this one.
cgroup=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)
cgroup=$cgroup/${scratch##*/}
mkdir "$cgroup"
trap 'rm -rf --one-file-system "$scratch"; find "$cgroup" -depth -type d -delete' EXIT

debian=${OARLOCK_CHECK_DEBIAN:-$scratch/debian-roots}
bootstrap() { # name, option...
  [ ! -d "$debian/$1" ] || return 0
  local release mirror
  release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
  # shellcheck disable=SC2016 # apt fills it in
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' "Codename: $release" | sed -n 1p)
  [ -n "$mirror" ] || { echo "apt knows no source of Debian $release; run apt-get update" >&2; exit 1; }
  echo "installing Debian $release ($1)"
  rm -rf --one-file-system "$debian/$1.new"
  mkdir -p "$debian"
  unshare --mount mmdebstrap --quiet --variant=minbase "${@:2}" "$release" "$debian/$1.new" "deb $mirror $release main"
  mv "$debian/$1.new" "$debian/$1"
}
bootstrap bare
server=systemd,systemd-sysv,dbus,openssh-server,openssl,sudo,logrotate
bootstrap server --include=$server
[ -z "${OARLOCK_CHECK_YEAR:-}" ] || bootstrap services --include=$server,cron,nginx-light,prometheus,python3

failed=()
for part; do
  echo "== $part"
  mkdir "$scratch/$part" "$cgroup/$part"
  began=$SECONDS
  (
    echo $BASHPID >"$cgroup/$part/cgroup.procs"
    exec timeout --foreground --signal KILL $time_limit unshare --cgroup --net --mount --pid --fork --kill-child --mount-proc \
      "$BASH" "$here/check.sh" --part "$part" "$dist" "$debian" "$scratch/$part"
  ) </dev/null || failed+=("$part")
  echo "   $((SECONDS - began)) s"
  rm -rf --one-file-system "${scratch:?}/$part"
done
[ ${#failed[@]} -eq 0 ] || { echo "failed: ${failed[*]}"; exit 1; }
echo "passed: $*"
