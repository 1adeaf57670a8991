#!/usr/bin/env bash
# Runs the tests of the Go client for `make test-rest`, with the programs in the folder TEST_PROGRAMS.
set -euo pipefail
cd "$(dirname "$0")/.."
# deploy/setup.sh installs Go there if the machine has no Go, or an old version.
PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/go-1.26/bin:$PATH
if ! go list -m >/dev/null 2>&1; then
  echo "skipped: go: the tests of the Go client: Go 1.25 is missing"
  case ,${OARLOCK_REQUIRE:-}, in *,all,* | *,go,*) exit 1 ;; *) exit 0 ;; esac
fi
: "${TEST_PROGRAMS:?must name the folder of the program oarlock}"
# The race detector needs a C compiler, and conda-forge's Go looks for its own.
# The parallel tests mostly wait, so more of them run at once than a small machine has cores.
export CGO_ENABLED=1 CC=${CC:-cc}
go test -buildvcs=false -race -count=1 -parallel=6 ./...
# With the same flags, the example's module compiles only what the client lacks.
exec go -C examples/opentelemetry test -buildvcs=false -race -count=1 ./...
