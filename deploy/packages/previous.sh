#!/usr/bin/env bash
# Prints the folder with the previous release's packages, which are built once from the history. `make year` runs this
# script. Their `oarlock` lacks the commands that contain a server, so that no second server is compiled for it.
set -euo pipefail
cd "$(dirname "$0")/../.."
commit=$(sed -n 's/^commit=//p' deploy/previous.sh)
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
packages=$target/previous-$commit/dist

if [ ! -e "$packages/SHA256SUMS" ]; then
  server=$(realpath "$(deploy/previous.sh)")
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  # deploy/previous.sh gives the reasons for the dates, the selection and the two directories.
  git archive "$commit" | tar -x --touch -C "$source"
  cd "$source"
  export CARGO_BUILD_BUILD_DIR=$target CARGO_TARGET_DIR=$source/target
  cargo build --release --locked --workspace --example ask_member --bin oarlock \
    --no-default-features --features oarlock-cli/jemalloc >&2
  cp "$server" target/release/oarlockd
  deploy/packages/build.sh target/release "$packages" >&2
fi
echo "$packages"
