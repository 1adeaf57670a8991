#!/usr/bin/env bash
# Checks the TypeScript client and the scenarios' driver in a copy.
#
#   check.sh test     the client's own tests, with the programs in the folder TEST_PROGRAMS
#   check.sh lint     tsc, ESLint and Prettier
#   check.sh format   rewrites the formatting in the checkout
set -euo pipefail
CHECKOUT=$(realpath "$(dirname "$0")/../..")
export CHECKOUT
PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/nodejs-22/bin:$PATH
if ! command -v npm >/dev/null; then
  echo "skipped: node: the checks of the TypeScript client: Node.js with npm is missing"
  case ,${OARLOCK_REQUIRE:-}, in *,all,* | *,node,*) exit 1 ;; *) exit 0 ;; esac
fi
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT

prettier() { # option
  cd "$CHECKOUT"
  "$copy/node_modules/.bin/prettier" --log-level=warn --print-width=120 "$1" \
    'client/typescript/**/*.{ts,js}' tests/clients/drivers/typescript 'bench/typescript_client/*.mjs'
}

case ${1:-} in
  test)
    PATH=$(realpath "${TEST_PROGRAMS:?must name the folder of the program oarlock}"):$PATH
    "$CHECKOUT/client/typescript/workspace.sh" "$copy" --noCheck
    cd "$copy"
    node --test --test-reporter=spec --test-timeout=300000 build/test/*.test.js
    ;;
  lint)
    "$CHECKOUT/client/typescript/workspace.sh" "$copy"
    (cd "$copy" && node_modules/.bin/eslint src driver examples test)
    prettier --check
    ;;
  format)
    "$CHECKOUT/client/typescript/workspace.sh" "$copy" --noCheck
    prettier --write
    ;;
  *) echo "usage: $0 test | lint | format" >&2 && exit 2 ;;
esac
