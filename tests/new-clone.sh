#!/usr/bin/env bash
# Does what a newcomer does, in a new clone of the last commit and with nothing compiled, and prints the time of each step:
#
#   tests/new-clone.sh [STEP...]
#
# By default all steps:
#
#   cluster, test   these targets of make
#   cargo           cargo's usual commands, without make
#   crates          `cargo test -p` compiles for each crate
#   broken          the end-to-end command of CONTRIBUTING.md passes, and fails after a line that breaks the server
#   upgrade         the tests of upgrades, with the previous release built from the history
#   install         the manual's `cargo install`
set -euo pipefail
checkout=$(git -C "$(dirname "$0")" rev-parse --show-toplevel)
scratch=$(mktemp -d)
unset MAKEFLAGS MAKELEVEL ROCKSDB_LIB_DIR ROCKSDB_STATIC OARLOCK_REQUIRE OARLOCK_PREVIOUS TEST_PROGRAMS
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
    cargo)
      cargo build
      cargo test
      cargo clippy -- -D warnings
      cargo doc --no-deps
      ;;
    crates)
      cargo tree --workspace --depth 0 --edges normal | awk 'NF { print $1 }' | xargs -n 1 cargo check --all-targets -p
      ;;
    broken)
      cargo test --test e2e_etcd kv::
      sed -i '/^fn main() /a assert!(std::env::args().len() == 0, "broken on purpose");' server/src/main.rs
      if cargo test --test e2e_etcd kv:: >"$scratch/broken.log" 2>&1; then
        echo "the tests pass with a broken server" >&2
        exit 1
      fi
      grep 'test result: FAILED' "$scratch/broken.log"
      git checkout --quiet server/src/main.rs
      ;;
    upgrade)
      cargo test --test e2e_cluster -- --ignored upgrade::
      ;;
    install)
      (cd "$scratch" && cargo install --locked --root installed --git "file://$checkout" oarlock-server oarlock-cli)
      deploy/cluster.sh serve "$scratch/installed/bin"
      hold_a_lock "$scratch/installed/bin"
      ;;
    *)
      echo "unknown step: $1; the head of $0 lists them" >&2
      exit 2
      ;;
  esac
}

[ $# -gt 0 ] || set -- cluster test cargo crates broken upgrade install
for name in "$@"; do
  TIMEFORMAT="$name: %0R s, with %0U + %0S s of CPU time"
  time step "$name"
done
