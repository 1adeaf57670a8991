#!/usr/bin/env bash
# Does what a newcomer does, in a new clone of the last commit and with nothing compiled, and prints the time of each step:
#
#   tests/new-clone.sh [STEP...]
#
# Steps: `cluster` and `test` run these targets of make. `install` runs the manual's `cargo install`. By default all of them.
set -euo pipefail
checkout=$(git -C "$(dirname "$0")" rev-parse --show-toplevel)
scratch=$(mktemp -d)
unset MAKEFLAGS MAKELEVEL ROCKSDB_LIB_DIR ROCKSDB_STATIC OARLOCK_REQUIRE
# Another cluster may run on the usual ports.
export CARGO_TARGET_DIR=$scratch/target OARLOCK_CLUSTER_DIR=$scratch/cluster OARLOCK_CLUSTER_SHIFT=200
trap '"$checkout/deploy/cluster.sh" stop "$scratch" >/dev/null; rm -rf "$scratch"' EXIT
git clone --quiet "$checkout" "$scratch/oarlock"
cd "$scratch/oarlock"

# Holds a lock on the running cluster with the programs in a folder, and stops the cluster.
hold_a_lock() { # folder
  "$1/oarlock" --endpoints "$(deploy/cluster.sh endpoints "$1")" lock new-clone -- true
  deploy/cluster.sh stop "$1"
}

step() {
  case $1 in
    cluster)
      make cluster
      hold_a_lock "$CARGO_TARGET_DIR/bin"
      ;;
    test)
      make test
      ;;
    install)
      (cd "$scratch" && cargo install --locked --root installed --git "file://$checkout" oarlock-server oarlock-cli)
      deploy/cluster.sh serve "$scratch/installed/bin"
      hold_a_lock "$scratch/installed/bin"
      ;;
    *)
      echo "unknown step: $1 (cluster, test or install)" >&2
      exit 2
      ;;
  esac
}

[ $# -gt 0 ] || set -- cluster test install
for name in "$@"; do
  TIMEFORMAT="$name: %0R s, with %0U + %0S s of CPU time"
  time step "$name"
done
