#!/usr/bin/env bash
# Checks the Go client and the tests in Go with gofmt, go vet and staticcheck, and that the generated code is current.
set -euo pipefail
cd "$(dirname "$0")/.."
# deploy/setup.sh installs Go there if the machine has no Go, or an old version.
PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/go-1.26/bin:$PATH
export GOFLAGS=-buildvcs=false
if ! (cd bench/go_client && go list -m) >/dev/null 2>&1; then
  echo "skipped: go: the checks of Go code: Go 1.26 is missing; deploy/setup.sh --lint installs it if micromamba is there"
  case ,${OARLOCK_REQUIRE:-}, in *,all,* | *,go,*) exit 1 ;; *) exit 0 ;; esac
fi

failed=0
staticcheck=$(go -C client/go/internal/tools tool -n staticcheck)
manifests=('client/go/go.mod' 'tests/clients/*/go.mod' 'tests/conformance/zookeeper/*/go.mod' 'tests/bounds/go.mod'
  'bench/go_client/go.mod' 'client/go/examples/*/go.mod')
for manifest in $(git ls-files --cached --others --exclude-standard "${manifests[@]}"); do
  module=$(dirname "$manifest")
  unformatted=$(gofmt -l "$module")
  [ -z "$unformatted" ] || { echo "needs gofmt: $unformatted"; failed=1; }
  go -C "$module" vet ./... || failed=1
  (cd "$module" && "$staticcheck" ./...) || failed=1
done

# This module depends on etcd's server, so go vet and staticcheck would first compile for minutes.
unformatted=$(gofmt -l tests/conformance/robustness)
[ -z "$unformatted" ] || { echo "needs gofmt: $unformatted"; failed=1; }

generated=$(mktemp -d)
trap 'rm -rf "$generated"' EXIT
client/go/oarlockpb/generate.sh "$generated"
if ! diff --recursive --brief --exclude=doc.go --exclude=generate.sh "$generated" client/go/oarlockpb; then
  echo "the schemas have changed; run client/go/oarlockpb/generate.sh"
  failed=1
fi
exit $failed
