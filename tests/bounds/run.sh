#!/usr/bin/env bash
# Builds and runs the generated test of careless clients: tests/bounds/run.sh --help. Needs Go and protoc.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# deploy/setup.sh installs Go there if the machine has no Go, or an old version.
PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/go-1.26/bin:$PATH
if ! go -C "$here" list -m >/dev/null 2>&1; then
  echo "skipped: go: the generated test of careless clients: Go 1.26 is missing"
  case ,${OARLOCK_REQUIRE:-}, in *,all,* | *,go,*) exit 1 ;; *) exit 0 ;; esac
fi
program=$(GOFLAGS=-buildvcs=false go -C "$here" tool -n bounds)
exec "$program" --checkout "$here/../.." "$@"
