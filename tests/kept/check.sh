#!/usr/bin/env bash
# Does this build open, whole, what earlier releases stored?
# usage: check.sh BIN [FOLDER...]     BIN: the folder with oarlockd and oarlock
#                                     FOLDER: made by keep.sh; all that lie beside this file unless given
# Starts the three members of each folder where they were stopped, and asks them everything that is in
# contents.txt. Then a member leaves and comes back, and a write goes on. At last the saved state is restored
# into a new member, which is asked what is in saved.txt, and so is the archive.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
BIN=$(cd "${1:?the folder with oarlockd and oarlock}" && pwd) || exit 2
shift
[ $# -gt 0 ] || set -- "$here"/*/ "$here/first-archive.tar.gz"
DIR=$(mktemp -d)
trap 'kill_members; rm -rf "$DIR"' EXIT
. "$here/members.sh"
wrong=0

# same WHAT WANTED FOUND
same() {
  if [ "$2" = "$3" ]; then echo "  ok    $1"; return; fi
  echo "  WRONG $1: wanted '$2', found '$3'"
  wrong=$((wrong + 1))
}

# Prints a file of questions and answers, with the lists of sessions first. ZooKeeper's sessions end 30 s after the start.
sessions_first() {
  awk '/^[$@]/ { is_urgent = /session ls|lease\/leases/ } is_urgent { print; next } { rest = rest $0 "\n" } END { printf "%s", rest }' "$1"
}

# Asks the questions of a file. A line of an answer that is not there any more is wrong, a new one is not.
same_answers() {
  local missing
  sessions_first "$2" >"$DIR/wanted"
  grep '^[$@]' "$DIR/wanted" | answers >"$DIR/found"
  missing=$(diff "$DIR/wanted" "$DIR/found" | grep '^[<>]')
  if ! grep -q '^<' <<<"$missing"; then echo "  ok    $1: $(grep -c '^[$@]' "$2") questions"; return; fi
  echo "  WRONG $1 (< wanted, > found):"
  head -n 40 <<<"$missing" | cut -c 1-400 | sed 's/^/    /'
  wrong=$((wrong + 1))
}

all_ready() { ready 1 && ready 2 && ready 3; }
digests() { oarlock status --output json | grep -o '"digest":[^,}]*' | sort | uniq -c | tr -s ' '; }
one_state() { [[ $(digests) == ' 3 '* ]]; }
revision_of_put() { oarlock put /after "$1" 2>&1 | grep -o '[0-9]*$'; }

# Waits until members serve. If they do not, each further question would wait in vain, too.
serves() { # COMMAND...
  if eventually "$@"; then return; fi
  same "the members serve" yes no
  kill_members
  return 1
}

check_members() { # FOLDER
  tar -C "$DIR" -xzf "$1/members.tar.gz"
  for n in 1 2 3; do member $n; done
  serves all_ready || return
  same_answers "what they hold" "$1/contents.txt"
  killed "${pids[2]}"
  member 2
  local before
  before=$(revision_of_put 1)
  same "a write goes on, one revision later" "$((before + 1))" "$(revision_of_put 2)"
  serves all_ready || return
  same "all members have the same state" yes "$(eventually one_state && echo yes || digests)"
  ask '@ auth/enable {}' >/dev/null
  same "a password" '{"token":"…"}' "$(ask '@ auth/authenticate {"name":"app","password":"app"}')"
  kill_members
}

check_saved() { # FOLDER
  rm -rf "$DIR/n1"
  gunzip -c "$1/saved.oar.gz" >"$DIR/saved.oar"
  "$BIN/oarlock" snapshot restore "$DIR/saved.oar" --data-dir "$DIR/n1" --name n1 \
    --initial-cluster "n1=$(peer 1)" --initial-cluster-token restored >"$DIR/restore.log" 2>&1
  member 1 "n1=$(peer 1)"
  serves ready 1 || return
  same_answers "a saved state, restored" "$1/saved.txt"
  kill_members
}

check_archive() { # FILE
  rm -rf "$DIR/n1"
  tar -C "$DIR" -xzf "$1"
  "$BIN/oarlock" archive check "$DIR/archived/archive" --deep >"$DIR/archive.log" 2>&1
  same "an archive replays to the digests of its cluster" 0 $?
  "$BIN/oarlock" snapshot restore "$DIR/archived/archive" --revision "$(cat "$DIR/archived/revision")" \
    --data-dir "$DIR/n1" --name n1 --initial-cluster "n1=$(peer 1)" >"$DIR/restore.log" 2>&1
  member 1 "n1=$(peer 1)"
  serves ready 1 || return
  same_answers "an archive, restored" "$DIR/archived/saved.txt"
  kill_members
}

for folder in "$@"; do
  echo "data of $(basename "$folder")"
  wait_for_ports || exit 1
  before=$wrong
  if [ -f "$folder" ]; then
    check_archive "$folder"
  else
    check_members "$folder"
    check_saved "$folder"
    if [ -e "$folder/archive.tar.gz" ]; then check_archive "$folder/archive.tar.gz"; fi
  fi
  if [ $wrong -gt "$before" ]; then
    for log in "$DIR"/*.log; do echo "-- $(basename "$log")"; tail -n 5 "$log"; done
  fi
  rm -rf "${DIR:?}"/*
done
echo "$wrong wrong"
[ $wrong -eq 0 ]
