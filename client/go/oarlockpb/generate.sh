#!/usr/bin/env bash
# Generates this package from proto/oarlock/v1, in this folder or in the one that is given. Needs Go and protoc.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
out=$(cd "${1:-$here}" && pwd)
package=oarlock.test/oarlock.git/client/go/oarlockpb

cd "$here/../../../proto"
arguments=()
for plugin in go go-grpc; do
  program=$(go -C "$here/../internal/tools" tool -n "protoc-gen-$plugin")
  arguments+=("--plugin=protoc-gen-$plugin=$program" "--${plugin}_out=$out" "--${plugin}_opt=module=$package")
  for schema in oarlock/v1/*.proto; do arguments+=("--${plugin}_opt=M$schema=$package"); done
done
rm -f "$out"/*.pb.go
protoc "${arguments[@]}" oarlock/v1/*.proto
# Without the version of protoc, the result is the same on every machine.
sed -i -E '/^\/\/[[:space:]-]+protoc +v/d' "$out"/*.pb.go
