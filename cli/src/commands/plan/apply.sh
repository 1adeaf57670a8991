#!/bin/sh
# Applies this folder's plan: copies each member's archive to its machine, and runs oarlock-setup there.
# You can run it again. To change it, make a copy in this folder, because `oarlock plan` overwrites it.
set -u
cd "$(dirname "$0")" || exit
failed=

# A machine that is down must not keep the others from getting their certificates.
apply() { # name, host for scp, host for ssh
  echo "== $1"
  # shellcheck disable=SC2029 # the name is filled in here
  scp "./$1.tar" "root@$2:" && ssh "root@$3" "oarlock-setup $1.tar && rm $1.tar" || failed="$failed $1"
}

MEMBERS
[ -z "$failed" ] || { echo "not up to date:$failed" >&2; exit 1; }
