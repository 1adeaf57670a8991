#!/usr/bin/env bash
# Builds the previous release's oarlockd from its commit, unless that was done before, and prints its path. With each new
# release, set `commit` to the commit of the release before it.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=fa60c49
folder=${OARLOCK_RELEASES:-$HOME/.cache/oarlock/releases}/$commit
if [ ! -x "$folder/oarlockd" ]; then
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "this clone lacks commit $commit, which the previous release was built from: git fetch --unshallow" >&2
    exit 1
  fi
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  git archive "$commit" | tar -x -C "$source"
  echo "building the previous release from $commit, some ten minutes" >&2
  # In a folder of its own, as its programs have the names of today's. RocksDB is taken from the shared one.
  (cd "$source" && CARGO_TARGET_DIR=$folder/target cargo build --release --locked --bin oarlockd >&2)
  mv "$folder/target/release/oarlockd" "$folder/"
  rm -rf "$folder/target"
fi
echo "$folder/oarlockd"
