#!/bin/sh
# Adds the usual roles to a cluster of `oarlock plan`, and the users that must exist before authentication is on.
# You can run it again. To change it, make a copy in this folder, because `oarlock plan` overwrites it.
#
# If somebody else has made a role or a user with one of these names, as an import from etcd does, it changes nothing.
# Then --keep leaves those as they are, and --extend gives them the further rights.
set -eu
cd "$(dirname "$0")"
administrator=ADMINISTRATOR
members="MEMBERS"

# Each line has a role, and one of its permissions: the right, the kind or `any`, `prefix` or `name`, and that text.
permissions() {
  sed '/^#/d' <<'END'
# An application has the keys, locks, elections and pools below /app/, runs `oarlock once app/...`, and finds services.
application readwrite any prefix /app/
# Only elections that are named like a service have a name in DNS, such as app-billing.leader.oarlock.
application readwrite election prefix app-
application readwrite any prefix /oarlock/once/app/
application readwrite any prefix /oarlock/jobs/app/
application read service prefix
# `oarlock agent` and `oarlock service register` register services.
agent readwrite service prefix
# People on call read all but znodes, and change nothing. They also need the built-in role operator.
on-call read any prefix
on-call read service prefix
# Members take turns to restart, when their packages are upgraded.
member readwrite lock name oarlock/restart
END
}

# Each line has a role, and a user who gets it. The roles root, operator, and backup for an archiver, are built in.
role_holders() {
  printf '%s\n' "root root" "root $administrator" | uniq
  for member in $members; do echo "member $member"; done
}

# The caller's own variables may name another cluster, or another user.
client() { env -i PATH="$PATH" oarlock --config-file "user-$administrator.toml" "$@" </dev/null; }

# Prints the line of JSON for a role or a user.
named() { printf '%s\n' "$1" | grep -F "\"name\":\"$2\""; } # list, name

holds() { printf '%s\n' "$1" | sed 's/.*"roles"://' | grep -qF "\"$2\""; } # users, role

# Prints the permissions of a role in the table, as `oarlock auth roles` does in JSON.
planned_permissions() { # role
  permissions | awk -v role="$1" '$1 == role {
    printf "{\"key\":\"%s\",\"kind\":%s,\"prefix\":%s,\"right\":\"%s\"}\n",
      $5, ($3 == "any" ? "null" : "\"" $3 "\""), ($4 == "prefix" ? "true" : "false"), $2 }'
}

# Succeeds if a role exists, lacks a permission of the table, and is not what an interrupted run leaves.
is_foreign_role() { # role
  present=$(named "$roles" "$1") || return 1
  present=$(printf '%s\n' "$present" | grep -o '{"key[^}]*}') || present=
  planned_permissions "$1" | grep -qvxF -- "$present" || return 1
  holds "$users" "$1" || printf '%s' "$present" | grep -qvxF -- "$(planned_permissions "$1")"
}

# Succeeds if a user exists, lacks the role, and is not what an interrupted run leaves.
is_foreign_user() { # role, user
  present=$(named "$users" "$2") || return 1
  ! holds "$present" "$1" || return 1
  case $2:$present in
    *'"has_password":false'*'"roles":[]'*) return 1 ;;
    root:*'"roles":[]'*) [ ! -e user-root.password ] ;;
  esac
}

is_kept() { [ "$choice" = --keep ] && printf '%s\n' "$foreign" | grep -qxF -- "$1"; }

add_user() { # name
  if [ "$1" != root ]; then
    client auth add --no-password -- "$1" >/dev/null
    return
  fi
  # Authentication needs a user root. It gets a password, because a user without one can never get one.
  (umask 077 && od -An -N16 -tx1 /dev/urandom | tr -d ' ' >user-root.password)
  client auth add root --new-password-file user-root.password >/dev/null
  echo "the password of root is in $PWD/user-root.password"
}

choice=${1:-}
case $#:$choice in
  0: | 1:--keep | 1:--extend) ;;
  *) echo "usage: $0 [--keep | --extend]" >&2; exit 2 ;;
esac
users=$(client --output jsonl auth users)
roles=$(client --output jsonl auth roles)
role_names=$(permissions | cut -d ' ' -f 1 | uniq)

foreign=$(
  for role in $role_names; do if is_foreign_role "$role"; then echo "the role $role"; fi; done
  role_holders | while read -r role user; do if is_foreign_user "$role" "$user"; then echo "the user $user"; fi; done
)
if [ -n "$foreign" ] && [ -z "$choice" ]; then
  printf '%s\n' "Nothing was changed, because these exist already, and would get more rights:" "$foreign" \
    "To leave them as they are and add the rest, type: sh $0 --keep" "To give them these rights, type: sh $0 --extend" >&2
  exit 1
fi

for role in $role_names; do named "$roles" "$role" >/dev/null || client auth add-role "$role" >/dev/null; done
permissions | while read -r role right kind scope text; do
  ! is_kept "the role $role" || continue
  set -- "$role" "$right" "$text"
  [ "$kind" = any ] || set -- "$@" --kind "$kind"
  [ "$scope" = name ] || set -- "$@" --prefix
  client auth grant "$@"
done
role_holders | while read -r role user; do
  if is_kept "the role $role" || is_kept "the user $user"; then
    echo "$user has not got the role $role" >&2
    continue
  fi
  named "$users" "$user" >/dev/null || add_user "$user"
  client auth grant-role -- "$user" "$role"
done

# The plan must know that its cluster has run, even if it is next used when all members are lost.
if [ ! -e lineage.txt ]; then
  lineage=$(client --output jsonl status 2>/dev/null | sed -n 's/.*"lineage":"\([0-9a-f]\{32\}\)".*/\1/p' | sort -u)
  [ ${#lineage} -ne 32 ] || echo "$lineage" >lineage.txt
fi
