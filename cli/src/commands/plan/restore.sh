#!/bin/sh
# Restores this folder's cluster from a backup, on its old machines or on new ones that have the packages.
# You can run it again. To change it, make a copy in this folder, because `oarlock plan` overwrites it.
# shellcheck disable=SC2029 # the commands for ssh are filled in here
set -eu
plan=$(cd "$(dirname "$0")" && pwd)
administrator=ADMINISTRATOR
members="MEMBERS" # each as NAME=HOST

ARCHIVES=/var/lib/oarlock-archive
CLOCK_SECONDS_MAX=30
START_SECONDS_MAX=300
# Exists from the moment when all members have the restored data until the result is checked.
UNFINISHED=$plan/restore-unfinished.txt

usage() {
  cat <<'TEXT'
Usage: restore.sh SOURCE [--replace-cluster ID] [FLAG...]

SOURCE is a backup file, the directory of an archive, or root@HOST for the
service oarlock-archive on that machine, which then begins a new archive.

The flags are those of `oarlock snapshot restore`, such as --pause 10s. Without
--at or --revision, an archive is restored to its newest moment.

A cluster that still serves is replaced only if --replace-cluster has its id.
Its data is moved aside, and not deleted.

The exit code is 0 only if all members serve the restored data, with the plan's
lineage, and with fencing tokens above those of the archive and the old cluster.
TEXT
}

fail() { # line...
  printf 'restore.sh: %s\n' "$1" >&2
  shift
  [ $# -eq 0 ] || printf '%s\n' "$@" >&2
  exit 1
}

refuse() { fail "$@" "No member was changed."; }

quoted() { printf "'%s'" "$(printf '%s' "$1" | sed "s/'/'\\\\''/g")"; }

# Prints a text or a number from each line of JSON that has it.
field() { sed -n "s/.*\"$1\":\"\\{0,1\\}\\([^\",}]*\\).*/\\1/p"; }

# The caller's own variables may name another cluster, or another user.
client() { env -i PATH="$PATH" oarlock --config-file "$plan/user-$administrator.toml" "$@"; }

# Runs a command in the data directory of a member. The directory `restoring` there belongs to this script.
in_data_dir() { # NAME=HOST, command
  ssh "root@${1#*=}" "set -e
    data=\$(sed -n 's/^ *data.dir *= *.\\([^\"'\\'']*\\).*/\\1/p' /etc/oarlock/oarlockd.toml 2>/dev/null || true)
    for folder in /var/lib/oarlock \"\${data:-.}\"; do
      [ -d \"\$folder\" ] || install -d -o oarlock -g oarlock -m 700 \"\$folder\"
      cd \"\$folder\"
    done
    $2"
}

# Sets `source`, `replaced`, and `flags` for the members' shells.
read_arguments() {
  case ${1:--} in
    -h | --help) usage; exit ;;
    -*) usage >&2; exit 2 ;;
  esac
  source=$1 replaced='' flags=''
  shift
  while [ $# -gt 0 ]; do
    case $1 in
      --replace-cluster) replaced=${2:?--replace-cluster needs the id}; shift ;;
      --replace-cluster=*) replaced=${1#*=} ;;
      *) flags="$flags $(quoted "$1")" ;;
    esac
    shift
  done
}

# The first revision is computed from the date, so a member whose clock is behind could lower the fencing tokens.
check_machines() {
  for member in $members; do
    name=${member%%=*} host=${member#*=}
    [ ! -e "$plan/lineage.txt" ] || tar -xOf "$plan/$name.tar" oarlockd.toml | grep -q '^initial-cluster-state' ||
      refuse "$name.tar is from before the cluster's first start. First type: oarlock plan $plan"
    ! tar -tf "$plan/$name.tar" | grep -qx invitation ||
      refuse "$name is only invited. Run \`oarlock plan\` again, with --remove $name if the cluster still serves."
    before=$(date +%s)
    its_time=$(ssh "root@$host" 'command -v oarlock-setup >/dev/null && date +%s' </dev/null) ||
      refuse "$name at $host does not answer over ssh, or lacks the package oarlock-server. All members are needed."
    if [ "$its_time" -lt $((before - CLOCK_SECONDS_MAX)) ] || [ "$its_time" -gt $(($(date +%s) + CLOCK_SECONDS_MAX)) ]; then
      refuse "the clocks of $name and of this machine differ by $((its_time - before)) s. Set the right date on both."
    fi
  done
}

# Refuses to drop the writes of a cluster that works, such as the one that this command has restored a minute ago. Each
# member is asked on its own machine, with its own certificate. Raises `floor` to the highest revision that one has.
check_old_cluster() {
  for member in $members; do
    status=$(ssh "root@${member#*=}" '! systemctl is-active oarlock >/dev/null ||
      oarlock --config-file /etc/oarlock/client.toml --output jsonl status 2>/dev/null || true' </dev/null) ||
      refuse "${member%%=*} does not answer over ssh."
    for serving in $(printf '%s\n' "$status" | grep '"role":"leader"' | field cluster_id); do
      [ "$serving" != "$replaced" ] || continue
      if grep -qs "^$serving " "$UNFINISHED"; then
        refuse "an earlier restore of the cluster $serving is unfinished. Repeat its command after: touch $UNFINISHED" \
          "To restore anew instead, add: --replace-cluster $serving"
      fi
      refuse "the cluster $serving serves, and would lose all writes since the backup." \
        "To replace it anyway, add: --replace-cluster $serving"
    done
    # The status has every member that answers. One that the plan lacks would not be stopped.
    for running in $(printf '%s\n' "$status" | field name); do
      case " $members" in
        *" $running="*) ;;
        *) refuse "the old cluster's member $running runs, but is not in the plan. Stop it for good, and repeat the command." ;;
      esac
    done
    floor=$({ echo "$floor"; printf '%s\n' "$status" | field revision; } | sort -n | tail -n 1)
  done
}

# Sets `backup` to a file or directory on this machine. Each run makes its own copy, so an earlier one is never used.
fetch_source() {
  backup=$source
  case $source in
    root@*)
      backup=$plan/restoring
      mkdir -m 700 "$backup"
      # The exit code 1 of tar means that the archiver has written meanwhile.
      { ssh "$source" "tar -C $ARCHIVES/current -cf - . || [ \$? -eq 1 ]" </dev/null && touch "$backup/complete"; } |
        tar -C "$backup" -xf - || refuse "cannot copy the archive from $source."
      rm "$backup/complete" 2>/dev/null || refuse "the copy of the archive from $source is incomplete."
      ;;
    *) [ -e "$source" ] || refuse "there is no $source." ;;
  esac
}

# Gives all members the same moment, and raises `floor` to the archive's last revision.
choose_moment() {
  [ -d "$backup" ] || return 0
  # A problem of the archive may not concern the wanted moment. The restore decides that.
  newest=$(oarlock --output json archive status -- "$backup" | sed -n 's/.*"to":{\([^}]*\)}.*/\1/p')
  [ -n "$newest" ] || refuse "$source is no archive, or has no moment to restore."
  floor=$(printf '%s\n' "$floor" "$(echo "$newest" | field revision)" | sort -n | tail -n 1)
  [ $(($(echo "$newest" | field unix_ms) / 1000)) -le $(($(date +%s) + CLOCK_SECONDS_MAX)) ] ||
    refuse "the archive ends at $(echo "$newest" | field time), which is in the future. Set the right date on all machines."
  case $flags in
    *" '--at"* | *" '--revision"*) ;;
    *) flags="$flags --at $(echo "$newest" | field time)" ;;
  esac
}

send_backup() {
  if [ -d "$backup" ]; then
    tar -C "$backup" -cf - . | in_data_dir "$1" 'mkdir restoring/backup && tar -C restoring/backup -xf -'
  else
    in_data_dir "$1" 'cat >restoring/backup' <"$backup"
  fi
}

# Makes each member's new data beside its old one, and sets `cluster` to the new cluster's id.
prepare_members() {
  token=restored-$(date +%s)-$$ cluster=''
  for member in $members; do
    name=${member%%=*}
    echo "== restoring on $name"
    { in_data_dir "$member" 'rm -rf restoring && mkdir -m 700 restoring' </dev/null && send_backup "$member"; } ||
      refuse "cannot copy the backup to $name."
    # The notes of `snapshot restore` on the next steps are not meant for this script's user.
    result=$(in_data_dir "$member" "code=0
      oarlock --output json snapshot restore restoring/backup --data-dir restoring/data --name $name \
        --initial-cluster $(quoted "$(cat "$plan/initial-cluster.txt")") --initial-cluster-token $token $flags \
        2>restoring/notes || code=\$?
      grep -vE '^(start the member|the files belong|the new cluster has|restore them)' restoring/notes >&2 || true
      rm -r restoring/backup
      [ \$code -eq 0 ] && chown -R oarlock: restoring/data && echo $token >restoring/token" </dev/null) ||
      refuse "the restore has failed on $name."
    check_prepared "$name" "$result"
  done
}

check_prepared() { # name, result as JSON
  id=$(printf '%s\n' "$2" | field cluster_id)
  [ -n "$id" ] || refuse "$1 has a release before 0.6. Upgrade its packages."
  [ "$id" = "${cluster:=$id}" ] ||
    refuse "$1 has restored another state than the members before it. Give --at a time with a date and a zone."

  lineage=$(printf '%s\n' "$2" | field lineage)
  planned=$(cat "$plan/lineage.txt" 2>/dev/null) || planned=$lineage
  [ "$lineage" = "$planned" ] || refuse "$source is not a backup of this cluster: its lineage is $lineage, and not $planned." \
    "If it is meant to take this cluster's place, as an import is, add: --lineage $planned" \
    "If the plan has recorded the wrong cluster, put the backup's lineage into $plan/lineage.txt, and run \`oarlock plan\`."
  moment=$(printf '%s\n' "$2" | field time)
}

# No member starts before all have stopped and switched, so the old and the new cluster never serve together.
switch_members() {
  again="Some members are stopped, and all old data is kept. Remove the cause, and repeat the command."
  for member in $members; do
    ssh "root@${member#*=}" systemctl stop oarlock </dev/null || fail "cannot stop ${member%%=*}." "$again"
  done
  for member in $members; do
    in_data_dir "$member" "grep -qx $token restoring/token
      if [ -e member ]; then
        aside=\$(mktemp -d \"\$PWD/replaced-\$(date +%F)-XXXX\")
        mv member \"\$aside/\"
        echo \"The old data of ${member%%=*} is in \$aside: delete that when the cluster works.\"
      fi
      mv restoring/data/member . && rm -r restoring && sync" </dev/null || fail "cannot switch ${member%%=*}." "$again"
  done
  printf '%s\n' "$command" "$cluster $floor $moment" >"$UNFINISHED"
}

# Succeeds if the same command was interrupted within the last hour, after the switch. Its cluster may have taken writes.
is_resumed() {
  [ -n "$(find "$UNFINISHED" -mmin -60 2>/dev/null)" ] && [ "$(head -n 1 "$UNFINISHED")" = "$command" ] || return 1
  { read -r _ && read -r cluster floor moment; } <"$UNFINISHED"
}

# Succeeds if every member is in the restored cluster, and follows a leader. The client is pinned to the plan's lineage.
all_members_serve() {
  # This read waits for the cluster's first entry, which sets the revision.
  status=$(client member ls 2>&1) || return 1
  status=$(client --output jsonl status 2>&1) || return 1
  for member in $members; do
    printf '%s\n' "$status" | grep -F "\"name\":\"${member%%=*}\"" | grep -F "\"cluster_id\":\"$cluster\"" |
      grep -qvF '"leader_id":"0"' || return 1
  done
}

check_result() {
  deadline=$(($(date +%s) + START_SECONDS_MAX))
  until all_members_serve; do
    [ "$(date +%s)" -lt "$deadline" ] ||
      fail "not all members serve the cluster $cluster:" "$status" "See \`oarlock doctor\`, and repeat the command."
    sleep 1
  done

  # An import that continues has the revisions of its source.
  case $flags in *" '--continue'"*) return ;; esac
  revision=$(printf '%s\n' "$status" | field revision | sort -n | tail -n 1)
  [ "$revision" -le "$floor" ] || return 0
  rm "$UNFINISHED"
  for member in $members; do ssh "root@${member#*=}" systemctl stop oarlock </dev/null || true; done
  fail "the members were stopped, because their fencing tokens begin at $revision, and the old ones have reached $floor." \
    "Repeat the command, and add: --above $((floor >> 40))"
}

# An archive belongs to one cluster, so the archiver refuses to continue its old one.
begin_new_archive() {
  case $source in root@*) ;; *) echo "Start your archiver with a new directory."; return ;; esac
  ssh "$source" "set -e; cd $ARCHIVES; systemctl stop oarlock-archive
    [ -e before-$cluster ] || mv current before-$cluster
    systemctl start oarlock-archive
    deadline=\$((\$(date +%s) + $START_SECONDS_MAX))
    until oarlock archive status $ARCHIVES/current >/dev/null 2>&1; do [ \$(date +%s) -lt \$deadline ]; sleep 1; done" </dev/null ||
    fail "the cluster is restored, but has no new archive. See \`journalctl -u oarlock-archive\` on $source, and repeat the command."
  echo "A new archive has begun. The old one is in $ARCHIVES/before-$cluster."
}

read_arguments "$@"
command=$(printf '%s' "$source$flags" | cksum)
exec 9<"$plan"
flock --nonblock 9 || refuse "another restore.sh still runs."
rm -rf "$plan/restoring" # of a run that was killed
trap 'rm -rf "$plan/restoring"' EXIT
trap 'exit 1' HUP INT TERM

if is_resumed; then
  echo "Finishing the restore that was interrupted. To restore anew, delete $UNFINISHED"
else
  floor=0
  check_machines
  check_old_cluster
  fetch_source
  choose_moment
  prepare_members
  # The old cluster may have come back meanwhile.
  check_old_cluster
  rm -f "$UNFINISHED"
  switch_members
fi
sh "$plan/apply.sh" || fail "the data is restored, but not all members have started. Remove the cause, and repeat the command."
check_result
begin_new_archive
rm "$UNFINISHED"
echo "Restored${moment:+ the state of $moment}: all members serve it as the cluster $cluster, and $(client auth status)."
