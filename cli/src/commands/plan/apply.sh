#!/bin/sh
# Applies this folder's plan: copies each member's archive to its machine, and runs oarlock-setup there.
# With --force, members restart even if the cluster cannot give them their turn, for example without a leader.
# You can run it again. To change it, make a copy in this folder, because `oarlock plan` overwrites it.
set -u
cd "$(dirname "$0")" || exit
failed=
force=${1:-}
case $#:$force in
  0: | 1:--force) ;;
  *) echo "usage: $0 [--force]" >&2; exit 2 ;;
esac

# A machine that is down must not keep the others from getting their certificates.
apply() { # name, host for scp, host for ssh
  echo "== $1"
  if [ -e lineage.txt ] && ! tar -xOf "./$1.tar" oarlockd.toml | grep -q '^initial-cluster-state'; then
    echo "$1.tar is from before the cluster's first start, and could found an empty one. Run oarlock plan first." >&2
    exit 1
  fi
  # shellcheck disable=SC2029 # the name is filled in here
  scp "./$1.tar" "root@$2:" && ssh "root@$3" "oarlock-setup $force $1.tar && rm $1.tar" || failed="$failed $1"
}

# A new machine cannot tell that its archive is from an old copy of this folder, so the other members are asked first.
check_revocations() { # name, host for ssh
  for serial in $(ssh "root@$2" "grep -s '^revoked ' /etc/oarlock/revoked.crl" | cut -d ' ' -f 2); do
    grep -qsxF "revoked $serial" revoked.crl && continue
    echo "$1 has revoked a certificate that this folder would let in again. Nothing was applied." >&2
    echo "Run oarlock plan in the newest copy of the folder. If that is lost, copy /etc/oarlock/revoked.crl from $1" \
      "into this one, and run oarlock plan with --revoke for each name that was revoked only here." >&2
    exit 1
  done
}

# Prints the names in a settings file, except those that belong to one member.
setting_names() {
  sed -nE 's/^ *"?([a-z][a-z0-9_-]*)"? *=.*/\1/p' | tr _ - | grep -vE '^(initial-|join|force-|recover-|wait-)' | sort -u
}

settings_of() { ssh "root@$1" 'cat /etc/oarlock/oarlockd.toml 2>/dev/null || true' | setting_names; }

# Like `apply`, for a machine that may be new. It would lack what was added by hand on all other members, and might admit
# clients that they refuse.
apply_invited() { # name, host for scp, host for ssh, hosts of the other members...
  name=$1 scp_host=$2 ssh_host=$3
  shift 3
  known=$(tar -xOf "$name.tar" oarlockd.toml | setting_names; settings_of "$ssh_host")
  common=
  for host; do
    names=$(settings_of "$host")
    # A member that does not answer has no say.
    [ -n "$names" ] || continue
    common=$(echo "$names" | grep -xF "${common:-$names}")
    # What an earlier plan has set, this one may unset.
    known=$(echo "$known"; ssh "root@$host" 'cat /etc/oarlock/planned-settings 2>/dev/null')
  done

  lacking=$(echo "$common" | grep -vxF "$known" | xargs)
  if [ $# -gt 0 ] && [ -z "$common" ]; then
    echo "$name was not set up: no other member answers over ssh, so this folder may lack their revocations." >&2
  elif [ -n "$lacking" ]; then
    echo "$name was not set up, because it would lack these settings, which all answering members have: $lacking" >&2
    echo "Add them with oarlock plan --set, and apply the plan again. Values that differ by member must be added by hand." >&2
  else
    apply "$name" "$scp_host" "$ssh_host"
    return
  fi
  echo "To go on anyway, copy $name.tar to $ssh_host, and run there: oarlock-setup $name.tar" >&2
  failed="$failed $name"
}

MEMBERS
[ -z "$failed" ] || { echo "not up to date:$failed" >&2; exit 1; }
