# shellcheck shell=sh disable=SC2034 # the commands use the variables
# Functions of oarlock-setup and oarlock-restart, which are in PREFIX/sbin. This file is in PREFIX/lib/oarlock.

SETTINGS=/etc/oarlock/oarlockd.toml
# The settings with which the member runs, until it has restarted with those of the plan.
RUNNING_SETTINGS=/run/oarlock-settings-before-restart
CLIENT_SETTINGS=/etc/oarlock/client.toml
# Earlier packages wrote this file instead of client.toml.
CLIENT_VARIABLES=/etc/oarlock/client.env
PATH=${prefix:?}/bin:/usr/sbin:/usr/bin:/sbin:/bin

fail() { # line...
  printf '%s\n' "${0##*/}: $1" >&2
  shift
  [ $# -eq 0 ] || printf '%s\n' "$@" >&2
  exit 1
}

require_root() { [ "$(id -u)" -eq 0 ] || fail "only root may do this: use sudo"; }

has_systemd() { [ -d /run/systemd/system ]; }

# The caller's own variables may name another cluster.
client() {
  if [ -e "$CLIENT_SETTINGS" ]; then
    env -i PATH="$PATH" oarlock --config-file "$CLIENT_SETTINGS" "$@"
  else
    # shellcheck disable=SC2016 # the inner shell expands them
    env -i PATH="$PATH" OARLOCK_CONFIG=/dev/null sh -c '. "$0" && exec oarlock "$@"' "$CLIENT_VARIABLES" "$@"
  fi
}

count_voters() { client --output json member ls | tr '}' '\n' | grep -c '"kind":"voter"'; }

# Checks settings as the service reads them: as its user, in its directory, and without the caller's variables. Prints
# errors and warnings.
check_settings() { # file
  (cd /var/lib/oarlock && env -i PATH="$PATH" setpriv --reuid oarlock --regid oarlock --init-groups \
    oarlockd --config-file "$1" --check >/dev/null) 2>&1
}

# Prints `ready`, `waiting` (for a majority, or to stop), `failed` or `stopped`.
member_state() {
  case $(systemctl show --property SubState --value oarlock.service) in
    running | reload) echo ready ;;
    failed | auto-restart*) echo failed ;;
    dead) echo stopped ;;
    *) echo waiting ;;
  esac
}

# Waits until systemd has started the member, or the member has failed, and prints its state.
wait_for_member() { # seconds
  deadline=$(($(date +%s) + $1))
  while [ -n "$(systemctl list-jobs --no-legend oarlock.service)" ] && [ "$(member_state)" != failed ] &&
    [ "$(date +%s)" -lt "$deadline" ]; do
    sleep 0.1
  done
  member_state
}

last_log_lines() { journalctl --unit oarlock.service --lines 8 --output cat --no-pager; }
