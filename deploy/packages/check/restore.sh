# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# "Restore the cluster" of docs/recovery.md, after each disaster and with each slip of the operator, while a client writes.
# A run must end with `is_restored`, either at once, or after an error whose advice the operator has followed. At the end,
# a full cluster gets more room. OARLOCK_CHECK_ONLY is a pattern for the names of the runs, such as 'data_lost/killed'.
# shellcheck source=deploy/packages/check/desk.sh
. "$here/check/desk.sh"
numbers=(1 2 3)
home=desk/root/home/me
block=$(manual=$checkout/docs/recovery.md commands_below "Restore the cluster")

DISASTERS=(data_wrong data_lost machines_lost)
SLIPS=(none applied_first plan_skipped repeated leftovers member_down clock_behind foreign_backup
  killed_restoring killed_stopping killed_switching killed_starting killed_archiving)

is_chosen() { [[ $1 =~ $only ]]; }

install_packages() { # number...
  local number
  for number; do
    succeeds operator "scp oarlock*.deb root@10.0.0.$number: && ssh root@10.0.0.$number 'apt install -y ./oarlock*.deb'"
  done
}

install_cluster() {
  add_desk
  add_servers "${numbers[@]}" 9
  succeeds operator "$(commands_below "Three members with TLS" | sed '$d')"
  eventually has_voters 3
  succeeds operator "$(commands_below "Add users, and turn authentication on")"
  succeeds operator "$(commands_below "A machine for the other services" | sed 's/ prometheus nginx-light//')"
  succeeds on n9 "$(commands_below "Keep an archive")"
  succeeds operator 'oarlock put /outside secret; oarlock put /app/kept yes'
  migrate

  # A backup of another cluster, as from a rehearsal.
  succeeds on n1 'export OARLOCK_CONFIG=/dev/null
    oarlockd --data-dir other --listen-client-urls http://127.0.0.1:12379 --listen-peer-urls http://127.0.0.1:12380 2>other.log &
    until oarlock -e 127.0.0.1:12379 put /other 1; do sleep 1; done
    oarlock -e 127.0.0.1:12379 snapshot save other.oar; kill $!'
  install -m 644 n1/root/root/other.oar "$home/"
}

migrate() {
  succeeds operator "oarlock --config-file prod/user-app.toml once app/migration/7 --attempts 1 --keep forever -- \
    sh -c 'echo ran >>migrations'"
}

# The client is not pinned, so it would use any cluster. Its read is permitted only where authentication is off.
start_client() {
  cat >"$home/client.sh" <<'END'
app() { oarlock --config-file prod/unpinned.toml --timeout 2s "$@" 2>/dev/null; }
until [ -e client-ends ]; do
  app add /app/counter 1 >>counts
  app lock /app/lock --wait 1s -- sh -c 'echo $OARLOCK_TOKEN' >>tokens
  app get /outside >/dev/null
  case $? in 0 | 3) date >>open-answers ;; esac
  sleep 0.3
done
END
  operator 'sed /^lineage/d prod/user-app.toml >prod/unpinned.toml; touch counts tokens open-answers'
  operator sh client.sh &
  client=$!
}

has_grown() { [ "$(wc -l <"$home/$1")" -gt "$2" ]; } # file, lines

# Waits for a further line in a file of the client.
client_goes_on() { eventually has_grown "$1" "$(wc -l <"$home/$1")"; }

has_archived() { # revision
  on n9 oarlock --output json archive status /var/lib/oarlock-archive/current | jq -e ".ranges[-1].to.revision >= $1"
}

write_and_archive() { # value
  succeeds operator oarlock --output json put /app/archived "$1"
  eventually has_archived "$(jq -r .revision <<<"$printed")"
}

# The disasters. The first leaves a cluster that serves, and the archive ends before its mistake.
data_wrong() {
  succeeds on n9 systemctl stop oarlock-archive
  succeeds operator oarlock delete /app/kept
}

data_lost() {
  local number
  for number in "${numbers[@]}"; do on "n$number" 'systemctl stop oarlock; rm -r /var/lib/oarlock/*'; done
  for number in "${numbers[@]}"; do on "n$number" systemctl start --no-block oarlock; done
}

machines_lost() {
  local number
  for number in "${numbers[@]}"; do
    on "n$number" 'systemctl disable --quiet --now oarlock; rm -r /etc/oarlock /var/lib/oarlock'
  done
}

# Types commands in a shell that goes on after an error. Keeps the output in `printed`, and fails if the last one does.
type_lines() { printed=$(operator "set +e; $1" 2>&1); }

# Types the block as the manual says. The operator confirms the replacement of a serving cluster once.
restore() { # commands before the block
  type_lines "${1:-}"$'\n'"$typed" && return
  [ "$disaster" = data_wrong ] && [[ $typed != *--replace-cluster* && $printed =~ add:\ (--replace-cluster\ [0-9a-f]+) ]] || return 1
  typed+=" ${BASH_REMATCH[1]}"
  type_lines "${1:-}"$'\n'"$typed"
}

restores() { restore || fail "the restore" "$printed"; }

is_refused() { # pattern
  if restore; then fail "the restore should be refused" "$printed"; fi
  says "$1" 'No member was changed'
}

# The slips. Each one ends with a restore that has succeeded.
none() { restores; }

applied_first() {
  if type_lines 'oarlock plan prod && sh prod/apply.sh' && [ "$disaster" != data_wrong ]; then
    fail "apply.sh has started members without data" "$printed" "$(operator oarlock auth status 2>&1)"
  fi
  [ "$disaster" = data_wrong ] || says 'has no data' 'restore\.sh'
  restores
}

plan_skipped() {
  typed=$(grep -v '^oarlock plan' <<<"$typed")
  restores
}

repeated() {
  restores
  client_goes_on counts
  is_refused 'serves, and would lose all writes'
}

leftovers() {
  local number
  operator 'mkdir prod/restoring; echo old >prod/restoring/1.snapshot; printf "1 2\nabc 5\n" >prod/restore-unfinished.txt'
  for number in "${numbers[@]}"; do on "n$number" 'mkdir -p /var/lib/oarlock/restoring/data/member'; done
  restores
}

member_down() {
  on n2 systemctl stop ssh
  is_refused 'n2 at 10.0.0.2 does not answer'
  on n2 systemctl start ssh
  restores
}

clock_behind() {
  printf '#!/bin/sh\nexec /usr/bin/date -d "1 hour ago" "$@"\n' | install /dev/stdin n3/root/usr/local/bin/date
  is_refused 'the clocks of n3'
  rm n3/root/usr/local/bin/date
  restores
}

foreign_backup() {
  typed=${typed/root@10.0.0.9/other.oar}
  is_refused 'not a backup of this cluster'
  typed=${typed/other.oar/root@10.0.0.9}
  restores
}

# Kills the script and all its processes when it is about to run a command over ssh.
killed_at() { # pattern for the arguments of ssh
  mkdir -p "$home/killing"
  printf '#!/bin/sh\ncase "$*" in %s) touch ~/killed; kill -KILL 0 ;; esac\nexec /usr/bin/ssh "$@"\n' "$1" |
    install /dev/stdin "$home/killing/ssh"
  if restore 'sh() { PATH=~/killing:$PATH setsid --wait sh "$@"; }'; then fail "the script was not killed" "$printed"; fi
  rm "$home/killed" || fail "the script has failed before the kill" "$printed"
}

killed_restoring() { killed_at '*.0.2*snapshot\ restore*'; restores; }
killed_stopping() { killed_at '*.0.3\ systemctl\ stop*'; restores; }
killed_switching() { killed_at '*.0.3*mv\ restoring/data*'; restores; }

# Two members serve then, and their writes must survive the next attempt.
killed_starting() {
  killed_at '*oarlock-setup*n3.tar*'
  client_goes_on counts
  restores
}

killed_archiving() {
  killed_at '*stop\ oarlock-archive*'
  client_goes_on counts
  restores
}

# The condition of a restore, as the users see it.
is_restored() { # value that was archived last, number of counts before the disaster
  equal "the archived value" "$(operator oarlock get /app/archived)" "$1"
  equal "the kept value" "$(operator oarlock --config-file prod/user-app.toml get /app/kept)" yes
  equal "authentication" "$(operator oarlock auth status)" "authentication is on"
  eventually has_voters 3
  client_goes_on tokens
  migrate

  equal "the runs of the migration" "$(wc -l <"$home/migrations")" 1
  equal "the answers of an open cluster" "$(cat "$home/open-answers")" ""
  sort --check --numeric-sort --unique "$home/tokens" || fail "a fencing token has fallen"
  # Only the restore itself may take the counter back.
  tail -n "+$2" "$home/counts" | awk 'NR > 1 && $1 <= last { falls++ } { last = $1 } END { exit falls > 1 }' ||
    fail "writes of the restored cluster were lost" "$(tail -n "+$2" "$home/counts" | xargs)"
  if [ "$disaster" = data_wrong ]; then succeeds on n1 'ls /var/lib/oarlock/replaced-*/member'; fi
}

run() { # disaster, slip
  local disaster=$1 typed=$block counts began number
  write_and_archive "$1/$2"
  client_goes_on counts
  counts=$(wc -l <"$home/counts")
  for number in "${numbers[@]}"; do on "n$number" 'rm -rf /var/lib/oarlock/replaced-*'; done

  "$1"
  began=$SECONDS
  "$2"
  took=$((SECONDS - began))
  is_restored "$1/$2" "$counts"
  ok "$1/$2, in $took s"
}

# Unlike `machines_lost`, leaves nothing of the old machines but their addresses.
machines_burnt() {
  local number
  for number in "${numbers[@]}"; do
    power_off "n$number"
    umount "n$number/root"
    rm -r "n$number"
    ip link del "host$number"
    ip netns del "n$number"
  done
}

new_machines() {
  add_servers "${numbers[@]}"
  install_packages "${numbers[@]}"
  restores
}

# The cluster skips to a timeline that an earlier backup cannot know of, and then goes back to that backup.
tokens_ahead() {
  local disaster=data_wrong typed=${block/root@10.0.0.9/early.oar} above revision
  succeeds operator oarlock snapshot save early.oar
  above=$((($(operator oarlock --output json put /app/kept yes | jq .revision) >> 40) + 50))
  typed+=" --above $above"
  restores
  revision=$(operator oarlock --output json put /app/kept yes | jq .revision)

  typed=${block/root@10.0.0.9/early.oar}
  if restore; then fail "the restore has lowered the fencing tokens" "$printed"; fi
  says 'the members were stopped' "add: --above $((revision >> 40))\$"
  typed+=" --above $((revision >> 40))"
  restores
  succeeds test "$(operator oarlock --output json put /app/kept yes | jq .revision)" -gt "$revision"
  ok "a restore that would lower the fencing tokens is stopped, and names the flag that raises them"
}

remedy_of_full_cluster() {
  { operator oarlock --output json doctor || true; } | jq -r '.findings[] | select(.code == "disk-full") | .do' |
    grep -om 1 'oarlock plan [^`]*'
}

is_full() {
  ! operator 'head -c 300000 /dev/urandom | base64 | oarlock --timeout 5s put /filler/$RANDOM -' && remedy_of_full_cluster >remedy
}

more_room() {
  succeeds operator 'oarlock plan prod --set quota-backend-bytes=2MiB && sh prod/apply.sh'
  eventually is_full
  eventually on n1 'oarlock status 2>&1 | grep -c "is out of space" | grep -x 3'
  fails on n1 oarlock-restart
  says 'the cluster is out of space' 'oarlock-restart --without-lock'
  succeeds operator "$(cat remedy)"
  says 'restarts without the lock'
  succeeds operator oarlock put /app/room yes
  ok "a full cluster gets more room by doctor's command: $(cat remedy)"
}

forced_settings() {
  on n2 systemctl stop oarlock
  on n3 systemctl stop oarlock
  succeeds operator 'oarlock plan prod --set log-level=warn && scp prod/n1.tar root@10.0.0.1:'
  fails on n1 oarlock-setup n1.tar
  says 'add --force' 'keeps its old settings'
  succeeds operator sh prod/apply.sh --force
  succeeds grep '^log-level' n1/root/etc/oarlock/oarlockd.toml
  eventually has_voters 3
  ok "--force applies settings to a cluster without a leader"
}

install_cluster
start_client
if is_chosen machines_burnt/new_machines; then
  run machines_burnt new_machines
  [ "$took" -lt 600 ] || fail "new machines need more than ten minutes"
fi
for slip in "${SLIPS[@]}"; do
  for disaster in "${DISASTERS[@]}"; do
    if is_chosen "$disaster/$slip"; then run "$disaster" "$slip"; fi
  done
done
operator touch client-ends
wait "$client"
for check in tokens_ahead more_room forced_settings; do
  if is_chosen $check; then $check; fi
done
