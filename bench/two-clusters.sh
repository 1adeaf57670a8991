# shellcheck shell=bash
# Shared by the comparisons of a client library on Oarlock with another one on etcd. Source it with the arguments BIN_DIR
# [ROUNDS [SECONDS]]. It sets `root` and the temporary `folder`.
[ -x "${1:-}/oarlockd" ] || { echo "usage: $0 BIN_DIR [ROUNDS [SECONDS]]; BIN_DIR must contain oarlockd" >&2; exit 2; }
root=$(realpath "$(dirname "$0")/..")
cluster=$root/tests/conformance/cluster.sh
found=$("$root/tests/conformance/peers.sh" etcd)
eval "export $found"
export OARLOCKD=$1/oarlockd
repetitions=("${2:-5}" "${3:-2}")

folder=$(mktemp -d -t oarlock-bench-XXXXXX)
clean_up() {
  for flags in "$folder"/*/flags; do [ ! -e "$flags" ] || "$cluster" stop "${flags%/*}"; done
  rm -rf "$folder"
}
trap clean_up EXIT

# Starts three members of each on loopback. The command gets both lists of endpoints, the rounds and the seconds.
compare() { # version of the language, command...
  "$cluster" start oarlock "$folder/oarlock"
  "$cluster" start etcd "$folder/etcd" --logger=zap --log-level=error
  echo "$("$OARLOCKD" --version), $("$ETCD" --version | sed -n 1p), $1, $(nproc) cores, $(uptime | grep -o 'load.*')"
  echo
  "${@:2}" "$("$cluster" endpoints "$folder/oarlock")" "$("$cluster" endpoints "$folder/etcd")" "${repetitions[@]}"
}
