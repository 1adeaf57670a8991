#!/usr/bin/env bash
# Makes cargo compile Oarlock's own crates again if another checkout has used the target directory last:
#
#   deploy/claim-target.sh TARGET
#
# Cargo compares only the dates of files. It would take the other checkout's programs for current if they are newer than
# this checkout's sources.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$1
[ "$(cat "$target/checkout" 2>/dev/null)" != "$(pwd -P)" ] || exit 0

# Links are not followed: they lead to the builds of another target directory.
mkdir -p "$target"
mapfile -t fingerprints < <(find "$target/" -maxdepth 3 -name .fingerprint)

# In the lock file, only the workspace's own packages have no source.
awk -F '"' -v RS= '/^\[\[package/ && !/\nsource = / { print $2 }' Cargo.lock | while read -r package; do
  for folder in "${fingerprints[@]}"; do rm -rf "${folder:?}/$package"-*; done
done
pwd -P >"$target/checkout"
