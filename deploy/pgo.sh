#!/usr/bin/env bash
# Counts which functions Oarlock runs under load, for profile-guided optimization: deploy/pgo.sh TARGET_DIR FILE
#
# docs/internals/decisions/0018-builds-for-speed-know-what-runs.md has the reasons. Functions that this script does not run gain
# nothing, so run everything here that must be fast.
set -euo pipefail
cd "$(dirname "$0")/.."
mkdir -p "$1" "$(dirname "$2")"
scratch=$(realpath "$1")/counting file=$(realpath "$2")
host=$(rustc -vV | sed -n 's/^host: //p')

# The toolchain's own (rustup component add llvm-tools), or the system's latest.
tool=$(ls "$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata" 2>/dev/null ||
  ls /usr/lib/llvm-*/bin/llvm-profdata 2>/dev/null | sort -V | tail -n 1)
[ -n "$tool" ] || { echo "llvm-profdata is missing: rustup component add llvm-tools" >&2; exit 1; }

# Another cluster may run on the usual ports.
export OARLOCK_CLUSTER_DIR=$scratch/cluster OARLOCK_CLUSTER_SHIFT=300
bin=$scratch/$host/speed counts=$scratch/counts
rm -rf "$OARLOCK_CLUSTER_DIR" "$OARLOCK_CLUSTER_DIR-tls" "$counts"
# The names of functions in the counts depend on what is built together, so the same packages are selected as in `make fast`.
CARGO_TARGET_DIR=$scratch RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-generate=$counts" \
  cargo build --profile speed --locked --workspace --target "$host" --bin oarlockd --bin oarlock
trap 'deploy/cluster.sh stop "$bin" >/dev/null; TLS=1 OARLOCK_CLUSTER_DIR=$OARLOCK_CLUSTER_DIR-tls deploy/cluster.sh stop "$bin" >/dev/null' EXIT

load() { # arguments of `oarlock bench`
  echo "counting: $*"
  "$bin/oarlock" bench "$@" --duration 2 >"$scratch/load.log" || { cat "$scratch/load.log" >&2; exit 1; }
}
calls() {
  for api in etcd native; do
    for clients in 256 1; do
      load put --api $api --clients $clients
      load get --api $api --clients $clients
    done
  done
}

TLS='' deploy/cluster.sh start "$bin" >/dev/null
OARLOCK_ENDPOINTS=$(TLS='' deploy/cluster.sh endpoints "$bin")
export OARLOCK_ENDPOINTS
calls
load get --api etcd --clients 64 --consistency serializable
for work in put get; do load $work --mode stream --clients 16 --in-flight 256; done
for work in cas txn range keep-alive resolve; do load $work --clients 64; done
for contenders in 1 64; do load locks --contenders $contenders; done
load watchers
load queue
TLS='' deploy/cluster.sh stop "$bin" >/dev/null

(
  export TLS=1 OARLOCK_CLUSTER_DIR=$OARLOCK_CLUSTER_DIR-tls
  deploy/cluster.sh start "$bin" >/dev/null
  certs=$OARLOCK_CLUSTER_DIR/certs
  OARLOCK_ENDPOINTS=$(deploy/cluster.sh endpoints "$bin")
  export OARLOCK_ENDPOINTS OARLOCK_CACERT=$certs/ca.crt OARLOCK_CERT=$certs/user-me.crt OARLOCK_CERT_KEY=$certs/user-me.key
  calls
  deploy/cluster.sh stop "$bin" >/dev/null
)

"$tool" merge --sparse -o "$file.new" "$counts"
mv "$file.new" "$file" # whole or not at all
trap - EXIT
rm -rf "$scratch"
