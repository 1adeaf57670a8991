#!/usr/bin/env bash
# Plays the previous release's scenarios with its libraries for Go and Python, against the members in a folder of programs.
# Takes the arguments of that release's run.py.
set -euo pipefail
checkout=$(dirname "$0")/../..
commit=$(sed -n 's/^commit=//p' "$checkout/deploy/previous.sh")
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
git -C "$checkout" archive "$commit" client/go client/python tests/clients tests/cluster tests/skip | tar -x -C "$copy"
# One of those scenarios needs the release before that one, and is skipped.
unset OARLOCK_PREVIOUS
export OARLOCK_REQUIRE=${OARLOCK_REQUIRE:+go,gevent}
"$copy/tests/clients/run.py" --driver go --driver python --driver asyncio --driver gevent "$@"
