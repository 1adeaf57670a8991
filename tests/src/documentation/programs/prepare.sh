#!/usr/bin/env bash
# Downloads what a tool needs in the shell of a page, which has no network: prepare.sh go|pip
#
# Prints the command that sets the tool's variables in that shell. Fails if this machine lacks the tool.
set -euo pipefail
cd "$(dirname "$0")/../../../../client"

case $1 in
  go)
    # deploy/setup.sh installs Go there if the machine has no Go, or an old version.
    PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/go-1.26/bin:$PATH
    export GOTOOLCHAIN=local GOFLAGS=-buildvcs=false
    cd go
    go mod download
    # The first fetches the modules that a reader's `go mod tidy` needs. The second fills the cache that all tests share,
    # so that no page's time limit includes the compilation of gRPC. If either fails, so will the page, and say why.
    go mod tidy -diff >/dev/null || true
    go build ./... || true
    modules=$(go env GOMODCACHE)
    # shellcheck disable=SC2016 # the page's shell expands $PATH
    printf 'export PATH=%q:$PATH GOCACHE=%q GOMODCACHE=%q GOPROXY=%q GOSUMDB=off GOTOOLCHAIN=local GOFLAGS=%q\n' \
      "$(dirname "$(command -v go)")" "$(go env GOCACHE)" "$modules" "file://$modules/cache/download" "$GOFLAGS"
    ;;
  pip)
    python=/usr/bin/python3 # as in start-shell.sh
    $python -c 'import ensurepip'
    backend=$($python -c 'import sys, tomllib; print(*tomllib.load(sys.stdin.buffer)["build-system"]["requires"])' \
      <python/pyproject.toml)
    wheels=$HOME/.cache/oarlock/wheels/$(md5sum <<<"$backend" | cut -c -8)
    if ! compgen -G "$wheels/*.whl" >/dev/null; then
      venv=$(mktemp -d)
      trap 'rm -rf "$venv"' EXIT
      $python -m venv "$venv"
      "$venv/bin/pip" download --quiet --disable-pip-version-check --dest "$wheels" "$backend" >&2
    fi
    printf 'export PIP_NO_INDEX=1 PIP_FIND_LINKS=%q\n' "$wheels"
    ;;
esac
