#!/usr/bin/env bash
# Prints the path of the previous release's oarlockd: OARLOCK_PREVIOUS, or else a program that is built once from the
# history. `make previous` runs this script. With each new release, set `commit` to the commit of the release before it.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=d4e6bfb

if [ -n "${OARLOCK_PREVIOUS:-}" ]; then
  echo "$OARLOCK_PREVIOUS"
  exit
fi
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
folder=$target/previous-$commit

# Several tests may ask at once.
mkdir -p "$folder"
exec {lock}>"$folder/lock"
flock "$lock"

if [ ! -x "$folder/oarlockd" ]; then
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "this clone lacks commit $commit, which the previous release was built from: git fetch --unshallow" >&2
    exit 1
  fi
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  # With their own old dates, cargo would take the files for those of any later build of the same version.
  git archive "$commit" | tar -x --touch -C "$source"
  cd "$source"

  # The build shares its libraries with today's, and so makes the Makefile's selection. Only the programs go elsewhere,
  # because they have the names of today's.
  echo "building the previous release from $commit, some ten minutes" >&2
  CARGO_BUILD_BUILD_DIR=$target CARGO_TARGET_DIR=$source/target \
    cargo build --release --locked --workspace --example ask_member --bin oarlockd >&2
  cp target/release/oarlockd "$folder/partial"
  mv "$folder/partial" "$folder/oarlockd"
fi
echo "$folder/oarlockd"
