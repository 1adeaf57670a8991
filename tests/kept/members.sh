# Three members on 127.0.0.1, and questions to them: read by check.sh and keep.sh, which set
#   BIN  the folder with oarlockd and oarlock
#   DIR  a folder of their own, with the data directories n1, n2 and n3
# The ports are in the states that were stored, so they are the same for all.

client() { echo "http://127.0.0.1:2960$1"; }
peer() { echo "http://127.0.0.1:2961$1"; }
three=n1=$(peer 1),n2=$(peer 2),n3=$(peer 3)
endpoints=$(client 1),$(client 2),$(client 3)
pids=()
# Seconds after which a wait counts as a hang.
patience=120

oarlock() { "$BIN/oarlock" --endpoints "$endpoints" --timeout "${patience}s" "$@"; }

# member NUMBER [CLUSTER [STATE]]: starts one
member() {
  local n=$1
  "$BIN/oarlockd" --name "n$n" --data-dir "$DIR/n$n" \
    --listen-client-urls "$(client "$n")" --advertise-client-urls "$(client "$n")" \
    --listen-peer-urls "$(peer "$n")" --initial-advertise-peer-urls "$(peer "$n")" \
    --initial-cluster "${2:-$three}" --initial-cluster-state "${3:-new}" --initial-cluster-token kept \
    --zookeeper-listen "127.0.0.1:2962$n" --log-segment-bytes 1048576 >>"$DIR/n$n.log" 2>&1 </dev/null &
  pids[n]=$!
}

# killed PID...: ends them at once, with no time to write anything
killed() {
  if [ $# -gt 0 ]; then { kill -9 "$@"; wait "$@"; } 2>/dev/null || true; fi
}
kill_members() {
  killed "${pids[@]}"
  pids=()
}

# within SECONDS COMMAND...: whether it succeeds before the time is over
within() {
  local end=$((SECONDS + $1)); shift
  until "$@" >/dev/null 2>&1; do [ $SECONDS -lt "$end" ] || return 1; sleep 0.2; done
}
eventually() { within "$patience" "$@"; }

ready() { curl -fs -m "$patience" "$(client "$1")/readyz"; }
in_use() { (exec 3<>"/dev/tcp/127.0.0.1/2960$1") 2>/dev/null; }
free() { ! in_use 1 && ! in_use 2 && ! in_use 3; }

# Another run of these scripts may have the ports.
wait_for_ports() {
  within 300 free || { echo "something listens on 127.0.0.1:29601, 29602 or 29603; stop it first" >&2; return 1; }
}

# JSON as one field per line, for a later release may add fields, and numbers alike whether they are quoted or
# not. Some say what happened last, not what is stored.
fields() {
  sed -E 's/"([0-9]+)"/\1/g; s/[][{}]+/\n/g; s/,"/\n"/g' | sed -E '/^,?$/d; /^"(revision|last_touch|moves_left)":/d'
}

# number NUMBER...: prints each in four bytes, as ZooKeeper's protocol has them
number() { printf %b "$(printf '%08x' "$@" | sed 's/../\\x&/g')"; }

# znode PATH: the error code, data and stat of a znode, in hexadecimal. It opens a session, reads, and closes it.
znode() (
  exec 3<>/dev/tcp/127.0.0.1/29621
  number 44 0 0 0 10000 0 0 16 0 0 0 0 >&3
  timeout "$patience" head -c 40 <&3 >/dev/null
  { number $((13 + ${#1})) 1 4 ${#1} && printf '%s\0' "$1" && number 8 2 0xfffffff5; } >&3
  timeout "$patience" cat <&3 | tail -c +17 | head -c -20 | od -An -v -tx1
)

# ask QUESTION: what the members say, without what differs from run to run.
#   @ PATH [oarlock-NAME:VALUE...] BODY   a call of etcd's JSON gateway, with metadata
#   @ znode PATH                          a read with ZooKeeper's protocol
#   $ ARGUMENT...                         a call of oarlock
ask() {
  local path rest metadata=()
  if [[ $1 == '$ '* ]]; then
    # shellcheck disable=SC2086 # its words are arguments
    (set -f; oarlock ${1#? } 2>&1) | fields
    return
  fi
  read -r _ path rest <<<"$1"
  if [ "$path" = znode ]; then
    znode "$rest"
    return
  fi
  while [[ $rest == oarlock-* ]]; do metadata+=(-H "Grpc-Metadata-${rest%% *}"); rest=${rest#* }; done
  rest=$(curl -s -m "$patience" "${metadata[@]}" "$(client 1)/v3/$path" -d "$rest" |
    sed -E 's/"header":\{[^}]*\},?//; s/"TTL":"[0-9]+",?//; s/"token":"[^"]*"/"token":"…"/')
  # One record a line; what is very long is as well known by its sum.
  if [ ${#rest} -gt 30000 ]; then printf %s "$rest" | sha256sum; else sed 's/},{/},\n{/g' <<<"$rest"; fi
}

# Reads questions; prints each with its answer below, indented.
answers() {
  local question
  while IFS= read -r question; do
    printf '%s\n' "$question"
    { ask "$question" </dev/null || true; } | sed 's/^/  /'
  done
}
