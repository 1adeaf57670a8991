#!/usr/bin/env bash
# Copies the TypeScript client and the scenarios' driver into a folder, and compiles them: workspace.sh FOLDER [TSC OPTIONS]
#
# Tests, linters and packages use such a copy, so that they can run side by side and leave the checkout clean. The packages of
# package-lock.json are installed once, beside the tests' servers. Without FOLDER, the script only installs them.
set -euo pipefail
source=$(dirname "$(realpath "$0")")
tools=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/typescript-$(sha256sum <"$source/package-lock.json" | cut -c 1-12)
# deploy/setup.sh installs Node there if that of the machine is too old.
PATH=${tools%/*}/nodejs-22/bin:$PATH
if ! [[ $(node --version) =~ ^v([2-9][0-9]|[0-9]{3})\. ]]; then
  echo "error: the TypeScript client needs Node 20 or later, not $(node --version); with micromamba, deploy/setup.sh --clients installs it" >&2
  exit 1
fi

mkdir -p "$tools"
(
  flock 9
  [ ! -e "$tools/installed" ] || exit 0
  cp "$source"/package{,-lock}.json "$tools/"
  npm ci --prefix "$tools" --ignore-scripts --no-audit --no-fund --loglevel=error >&2
  touch "$tools/installed"
) 9>"$tools/lock"
[ $# -gt 0 ] || exit 0

mkdir -p "$1"
cd "$1"
shift
tar -c -C "$source" --exclude=./{build,dist,node_modules} . | tar -x
cp -rT "$source/../../tests/clients/drivers/typescript" driver
ln -sfn "$tools/node_modules" node_modules
node_modules/.bin/tsc "$@"
node_modules/.bin/tsc --project tsconfig.programs.json "$@"
