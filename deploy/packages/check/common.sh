# shellcheck shell=bash
# Functions for all parts of check.sh: assertions, the network, containers with Debian, and the commands of the manual.
: "${here:?}" "${dist:?}" "${debian:?}" "${work:?}"
checkout=$here/../..
cd "$work" || exit
trap 'echo "FAILED: ${BASH_SOURCE[0]##*/}:$LINENO: $BASH_COMMAND" >&2' ERR
set -E
# The caller's settings must not lead to one of the caller's clusters.
# shellcheck disable=SC2034 # for the parts
servers=$OARLOCK_SERVERS require=${OARLOCK_REQUIRE:-} seed=${OARLOCK_CHECK_SEED:-$RANDOM} year_files=${OARLOCK_CHECK_YEAR:-}
# shellcheck disable=SC2034 # for restore.sh
only=${OARLOCK_CHECK_ONLY:-.}
unset "${!OARLOCK_@}" "${!ETCD@}" KUBECONFIG
export HOME=$work LC_ALL=C.UTF-8

mount -t tmpfs run /run
mount -t tmpfs cgroup /sys/fs/cgroup # the same file system cannot be mounted on top of itself
mount -t cgroup2 cgroup /sys/fs/cgroup
ip link set lo up
ip link add bridge0 type bridge
ip address add 10.0.0.254/24 dev bridge0
ip link set bridge0 up

ok() { echo "ok: $*"; }

fail() { # what, details...
  printf '%s\n' "FAILED: $1" "${@:2}" >&2
  find "$work" -maxdepth 1 -name '*.log' -size +0 -exec tail --verbose --lines 8 {} + >&2
  exit 1
}

# Runs a command, and keeps its output in `printed`.
succeeds() { printed=$("$@" 2>&1) || fail "$*" "$printed"; }
fails() { if printed=$("$@" 2>&1); then fail "this should fail: $*" "$printed"; fi; }

# Checks the output of the last command.
says() { # pattern...
  local pattern
  for pattern; do grep -qE -- "$pattern" <<<"$printed" || fail "the output lacks: $pattern" "$printed"; done
}

equal() { [ "$2" = "$3" ] || fail "$1: expected $3, but got $2"; } # what, actual, expected

eventually() { # command...
  local deadline=$((SECONDS + 120))
  until printed=$("$@" 2>&1); do
    [ $SECONDS -lt $deadline ] || fail "after two minutes, still: $*" "$printed"
    sleep 0.3
  done
}

# Reports a skipped check, or fails by the same rule as the tests.
skip() { # reason
  [[ ,$require, != *,all,* ]] || fail "$1"
  echo "skipped: $1"
}

# Skips a check whose program from conda-forge is missing.
lacks() { # file
  [ ! -e "$1" ] || return 1
  skip "there is no $1; deploy/setup.sh --check-packages installs it with micromamba"
}

# Prints a block of code below a heading of the page `manual`; by default the first one with commands.
manual=$checkout/docs/install.md
commands_below() { # heading, number of the block, language
  awk -v heading="## $1" -v left="${2:-1}" -v fence="\`\`\`${3:-sh}" '
    $0 == heading || $0 == "#" heading { found = 1 }
    inside && /^```/ { exit }
    inside { print; lines++ }
    found && $1 == fence && --left == 0 { inside = 1 }
    END { exit !lines }' "$manual"
}

# Makes a network namespace with the address 10.0.0.NUMBER.
add_network() { # name, number
  ip netns add "$1"
  ip link add "host$2" type veth peer name eth0 netns "$1"
  ip link set "host$2" master bridge0 up
  ip -n "$1" address add "10.0.0.$2/24" dev eth0
  ip -n "$1" link set eth0 up
  ip -n "$1" link set lo up
}

# Mounts a writable copy of a file system at NAME/root.
copy_root() { # name, original
  mkdir -p "$work/$1"/{root,changes,overlay}
  mount -t overlay overlay -o "lowerdir=$2,upperdir=$work/$1/changes,workdir=$work/$1/overlay" "$work/$1/root"
}

# Makes a machine with Debian: `bare`, `server` or `services`.
add_machine() { # name, number, kind
  add_network "$1" "$2"
  copy_root "$1" "$debian/$3"
  printf '127.0.0.1 localhost %s\n' "$1" >"$1/root/etc/hosts"
  echo "$1" >"$1/root/etc/hostname"
  : >"$1/root/etc/machine-id"
}

# Runs a machine as a container.
nspawn() { # name, argument...
  local own
  own=$(mktemp -d "/sys/fs/cgroup/$1-XXXX")
  echo $BASHPID >"$own/cgroup.procs"
  exec systemd-nspawn --quiet --register=no --keep-unit --resolv-conf=off --timezone=off --link-journal=no \
    --network-namespace-path="/run/netns/$1" --machine="$1" --directory="$work/$1/root" "${@:2}"
}

declare -A container init
boot() { # name
  nspawn "$1" --boot --console=passive >"$1/console" 2>&1 &
  container[$1]=$!
  eventually init_of "$1"
  init[$1]=$printed
  eventually on "$1" systemctl is-active multi-user.target
}

init_of() { pgrep --parent "${container[$1]}" --exact systemd || { cat "$work/$1/console" && false; }; }

power_off() { # name
  kill -s RTMIN+4 "${init[$1]}"
  wait "${container[$1]}"
}

# Runs a command as root on a machine that has booted. Some commands of the manual would wait for ever.
on() { # name, command
  nsenter --all --target "${init[$1]}" timeout --foreground 10m env -i --chdir=/root HOME=/root DEBIAN_FRONTEND=noninteractive \
    PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin bash -ec "${*:2}"
}

member_process() { on "$1" systemctl show --property MainPID --value oarlock; }

# Writes the Debian packages into a folder once more, as a later version.
later_packages() { # folder, number
  local package version
  mkdir -p "$1"
  for package in "$dist"/*.deb; do
    version=$(dpkg-deb --field "$package" Version)
    dpkg-deb --raw-extract "$package" "$work/unpacked"
    sed -i -E "/^(Version|Depends):/s/(: |oarlock \(= )$version/&+$2/" "$work/unpacked/DEBIAN/control"
    dpkg-deb -Znone --build "$work/unpacked" "$1" >/dev/null
    rm -r "$work/unpacked"
  done
}
