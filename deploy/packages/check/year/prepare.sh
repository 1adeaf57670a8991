#!/usr/bin/env bash
# Writes into the folder OUT what year.sh cannot make without a network: deploy/packages/check/year/prepare.sh OUT
#
# These are the packages and the manual of the previous release, and the leaders of the READMEs for Go and Python.
set -euo pipefail
out=$(realpath -m "$1")
cd "$(dirname "$0")/../../../.."
PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/go-1.26/bin:$PATH

# Prints the block of a README whose first line names a file.
example() { # README, first line
  awk -v first="$2" '$0 == first { inside = 1 } inside && /^```/ { exit } inside { print } END { exit !inside }' "$1"
}

previous=$(deploy/packages/previous.sh)
mkdir -p "$out/previous"
rm -rf "$out"/previous/*.deb "$out/oarlock"
cp "$previous"/*.deb "$out/previous/"
git show "$(sed -n 's/^commit=//p' deploy/previous.sh):docs/install.md" >"$out/previous/install.md"

# The examples would compete for one election. Each writes once a second.
example client/go/README.md '// main.go' | sed 's#"/app/billing"#"/app/go"#' >"$out/main.go"
CGO_ENABLED=0 go -C client/go build -buildvcs=false -o "$out/go-leader" "$out/main.go"
example client/python/README.md '# service.py' | sed 's#"/app/billing"#"/app/python"#; s/wait(0.1)/wait(1)/' >"$out/service.py"
cp -r client/python/src/oarlock "$out/"
