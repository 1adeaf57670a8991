#!/usr/bin/env bash
# Keeps what this release stores, for all later ones to open.
# usage: keep.sh BIN FOLDER     BIN: the folder with oarlockd, oarlock and record-log, as released
#                               FOLDER: a new one, such as tests/kept/0.2.0
# Starts three members, lets clients write every kind of data, notes what the members then answer, and kills
# them in the middle of further writes. README.md says what is in the folder.
# Needs PostgreSQL and MariaDB, which `deploy/setup.sh --tests` installs.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
BIN=$(cd "${1:?the folder with oarlockd, oarlock and record-log}" && pwd)
folder=${2:?a new folder}
if [ -e "$folder" ]; then echo "$folder exists; what was kept is never made anew" >&2; exit 1; fi
DIR=$(mktemp -d)
trap 'kill_clients; killed $archiver; kill_members; rm -rf "$DIR"' EXIT
. "$here/members.sh"
clients=()
archiver=

kill_clients() {
  killed "${clients[@]}"
  clients=()
}
fail() { echo "$1" >&2; tail -n 5 "$DIR"/*.log >&2; exit 1; }
base64_of() { printf %s "$1" | base64 -w0; }

# call PATH [METADATA...] BODY: a write through etcd's JSON gateway
call() {
  local answer
  answer=$(ask "@ $*")
  [[ $answer != *'"error"'* ]] || fail "$*: $answer"
}

# stays ARGUMENT...: an oarlock that holds something, and is killed later: its session lives for a century
stays() {
  "$BIN/oarlock" --endpoints "$endpoints" "$@" --ttl 100years >>"$DIR/clients.log" 2>&1 </dev/null &
  clients+=($!)
}
says() { grep -q "$1" <<<"$(oarlock "${@:2}" --output json)"; }

write_keys() {
  local n m ops
  for n in $(seq 40); do oarlock put "/many/$n" "value $n" >/dev/null; done
  for n in 1 2 3; do oarlock put /app/config "{\"size\": $n}" >/dev/null; done
  oarlock put /app/gone x >/dev/null
  old=$(oarlock put /app/old y | grep -o '[0-9]*$')
  oarlock delete /app/gone >/dev/null
  oarlock put /app/old z >/dev/null
  oarlock put '/naïve/ключ' 'значение 値' >/dev/null
  oarlock add /counter 40 >/dev/null
  oarlock add /counter 2 >/dev/null
  oarlock queue put /jobs 'first job' >/dev/null
  for n in $(seq 0 100 2400); do
    ops=
    for m in $(seq "$n" $((n + 99))); do
      ops+=,$(printf '{"request_put":{"key":"%s","value":"%s"}}' "$(base64_of "/bulk/$m")" "$(printf '%0400d' "$m")")
    done
    call kv/txn "{\"success\":[${ops:1}]}"
  done
}

write_znodes() {
  eventually "$BIN/oarlock" --endpoints http://127.0.0.1:29621 bench fill --api zookeeper --keys 20 --value-size 16 ||
    fail "no znodes are written"
}

write_sessions() {
  call lease/grant '{"ID":"7077","TTL":"3000000000"}' # as long as the members of a test run
  call lease/grant '{"ID":"7078","TTL":"1000"}'
  call lease/grant '{"ID":"7079","TTL":"2"}'
  for id in 7077 7078 7079; do
    call kv/put "{\"key\":\"$(base64_of "/lease/$id")\",\"value\":\"$(base64_of kept)\",\"lease\":\"$id\"}"
  done
  call lease/revoke '{"ID":"7078"}'
  call kv/put oarlock-session:7077 oarlock-sequence:1 "{\"key\":\"$(base64_of /once)\",\"value\":\"$(base64_of first)\"}"
  eventually eval '! oarlock get /lease/7079' || fail "the lease 7079 does not expire"
}

hold_locks() {
  stays lock m --metadata holder
  eventually says '"holders":1' lock ls m || fail "nobody holds m"
  stays lock m --metadata waiter
  stays lock doc --read --metadata reader
  stays semaphore three 3 --weight 2 --metadata worker
  stays elect run lead host:1
  eventually says '"holders":1' lock ls lead || fail "nobody leads"
  stays elect run lead host:2 --priority 1
  eventually says '"waiters":1' lock ls lead || fail "nobody stands behind the leader"
  eventually says '"waiters":1' lock ls m || fail "nobody waits for m"
}

balanced() { says '"members":2,"moving":0,"owned":16' pool ls shards && says '"steps":\[\]' pool plan shards; }

fill_pools() {
  oarlock pool create shards --slots 16 --secondaries 1 >/dev/null
  stays pool join shards --instance one --zone east --address host:1
  stays pool join shards --instance two --zone west --address host:2
  eventually balanced || fail "the pool does not come to rest"
  oarlock pool create named --lock-delay 2s >/dev/null
  oarlock pool add named x=3 y >/dev/null
  oarlock pool pin named x three >/dev/null
}

add_users() {
  call auth/user/add '{"name":"root","password":"root"}'
  call auth/user/grant '{"user":"root","role":"root"}'
  call auth/role/add '{"name":"app"}'
  call auth/role/grant "{\"name\":\"app\",\"perm\":{\"permType\":\"READWRITE\",\"key\":\"$(base64_of /app/)\",\"range_end\":\"$(base64_of /app0)\"}}"
  call auth/user/add '{"name":"app","password":"app"}'
  call auth/user/grant '{"user":"app","role":"app"}'
}

# What operators do: a member comes, votes and goes; alarms, a planned downgrade, another leader, compaction.
run_the_cluster() {
  oarlock member add n4 --peer-urls "$(peer 4)" >/dev/null 2>&1
  member 4 "$three,n4=$(peer 4)" existing
  eventually ready 4 || fail "the fourth member does not serve"
  eventually says '"kind":"voter","name":"n4"' member ls || fail "the fourth member gets no vote"
  oarlock member remove n4 >/dev/null
  eventually eval '! kill -0 "${pids[4]}"' || fail "the removed member does not stop"
  unset 'pids[4]'
  call maintenance/alarm '{"action":"ACTIVATE","alarm":"NOSPACE"}'
  call maintenance/alarm '{"action":"DEACTIVATE","alarm":"NOSPACE"}'
  call maintenance/downgrade '{"action":"ENABLE","version":"3.5.0"}'
  call maintenance/downgrade '{"action":"CANCEL"}'
  oarlock move-leader >/dev/null
  eventually ready 1
  oarlock compact $((old - 1)) >/dev/null
}

# A large value becomes a link only after the release level has reached the disk, which a snapshot forces.
write_large_value() {
  oarlock snapshot save "$DIR/level.oar" >/dev/null
  oarlock put /app/large "$(printf '%020000d' 1)" >/dev/null
  "$BIN/oarlock" --endpoints http://127.0.0.1:29621 bench fill --api zookeeper --prefix /large/ --keys 1 --value-size 17000 >/dev/null
}

# Archives everything from now on, and waits for the first snapshot.
start_archiver() {
  mkdir "$DIR/archived"
  "$BIN/oarlock" --endpoints "$endpoints" archive run --to "$DIR/archived/archive" --file-every 1s \
    >>"$DIR/archiver.log" 2>&1 </dev/null &
  archiver=$!
  eventually says '"from"' archive status "$DIR/archived/archive" || fail "the archive gets no snapshot"
}

# Ends the archive after one more write, whose revision has all that was written before.
stop_archiver() {
  local revision
  revision=$(oarlock put /archived yes | grep -o '[0-9]*$')
  echo "$revision" >"$DIR/archived/revision"
  eventually says "\"revision\":$revision," archive status "$DIR/archived/archive" || fail "the archive stays behind"
  kill "$archiver"
  wait "$archiver" || fail "the archiver does not end well"
  archiver=
}

# range FROM TO [REVISION]: the question for the keys from FROM to before TO, or for FROM alone
range() {
  printf '@ kv/range {"key":"%s"%s%s}\n' "$(base64_of "$1")" "${2:+,\"range_end\":\"$(base64_of "$2")\"}" "${3:+,\"revision\":\"$3\"}"
}

# What can be asked of a saved state, too: its history, its sessions and what they owned are gone.
lasting_questions() {
  range / /bulk/
  range /bulk/ /bulk0
  range /bulk0 /late/
  range /late0 /unsure/
  range /unsure0 /~
  cat <<'END'
$ queue ls /jobs --output json
$ pool ls --output json
@ auth/user/list {}
@ auth/user/get {"name":"app"}
@ auth/role/list {}
@ auth/role/get {"role":"app"}
@ maintenance/alarm {}
@ znode /bench
@ znode /bench/000000000007
$ znode get /large/000000000000 --output json
END
}

questions() {
  lasting_questions
  range /app/gone '' "$old"
  range /app/old '' "$old"
  range /app/ /app0 "$old"
  range /app/ /app0 "$((old - 2))" # was compacted
  echo "@ kv/put oarlock-session:7077 oarlock-sequence:1 {\"key\":\"$(base64_of /once)\",\"value\":\"$(base64_of again)\"}"
  range /once
  cat <<'END'
@ lease/leases {}
@ lease/timetolive {"ID":"7077","keys":true}
@ cluster/member/list {}
$ session ls --output json
$ lock ls --output json
$ lock why m --output json
$ lock why doc --output json
$ lock why three --output json
$ elect ls lead --output json
$ pool status shards --shards --output json
$ pool status named --shards --output json
$ pool routes shards --output json
$ znode history /bench --output json
END
}

# Ends all members at once while clients write. What was acknowledged is there later.
write_and_kill() {
  local n writers=()
  for n in 1 2 3 4; do
    (while "$BIN/oarlock" --endpoints "$endpoints" --timeout 2s put "/unsure/$n" "$RANDOM"; do :; done) >/dev/null 2>&1 </dev/null &
    writers+=($!)
  done
  for n in $(seq 101 200); do oarlock put "/late/$n" "value $n" >/dev/null; done
  kill_members
  wait "${writers[@]}" || true
  cat <<END
@ kv/range {"key":"$(base64_of /late/)","range_end":"$(base64_of /late0)","count_only":true}
  {"count":"100"}
\$ get /late/200
  value 200
END
}

# Keeps or checks the unfinished work of applications.
for_applications() { # keep or check, FOLDER
  local database
  "$here/durable_requests.py" "$1" "$BIN" "$2"
  "$here/offline_client.py" "$1" "$BIN" "$2"
  for database in sqlite postgres mariadb; do "$here/outbox.py" "$1" "$BIN" "$2" "$database"; done
}

wait_for_ports
for n in 1 2 3; do member $n; done
eventually ready 1 || fail "the members do not serve"
start_archiver
write_keys
write_znodes
write_large_value
write_sessions
hold_locks
fill_pools
add_users
run_the_cluster
kill_clients
# Otherwise they could expire after the answers were noted.
eventually eval '! says zookeeper session ls' || fail "the sessions of write_znodes do not expire"
stop_archiver
mkdir -p "$DIR/new"
questions | answers >"$DIR/new/contents.txt"
oarlock snapshot save "$DIR/saved.oar" >/dev/null
gzip -9n <"$DIR/saved.oar" >"$DIR/new/saved.oar.gz"
write_and_kill >>"$DIR/new/contents.txt"
tar -C "$DIR" --sort=name --owner=0 --group=0 -c n1 n2 n3 | gzip -9n >"$DIR/new/members.tar.gz"

rm -rf "$DIR/n1"
"$BIN/oarlock" snapshot restore "$DIR/saved.oar" --data-dir "$DIR/n1" --name n1 --initial-cluster "n1=$(peer 1)" >"$DIR/restore.log" 2>&1
member 1 "n1=$(peer 1)"
eventually ready 1 || fail "the restored member does not serve"
lasting_questions | answers >"$DIR/new/saved.txt"
kill_members
cp "$DIR/new/saved.txt" "$DIR/archived/"
tar -C "$DIR" --sort=name --owner=0 --group=0 -c archived | gzip -9n >"$DIR/new/archive.tar.gz"

"$BIN/record-log" | gzip -9n >"$DIR/new/log.gz"
for_applications keep "$DIR/new"
mkdir -p "$(dirname "$folder")"
mv "$DIR/new" "$folder"
echo "kept in $folder:"
du -ah "$folder"
"$here/check.sh" "$BIN" "$folder"
for_applications check "$folder"
