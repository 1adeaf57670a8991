#!/usr/bin/env bash
# Checks the Java client and the scenarios' driver in a copy.
#
#   check.sh test   the client's own tests, with the programs in the folder TEST_PROGRAMS
#   check.sh lint   Checkstyle, and javac with all warnings as errors
set -euo pipefail
CHECKOUT=$(realpath "$(dirname "$0")/../..")
export CHECKOUT
if ! command -v mvn >/dev/null || ! command -v javac >/dev/null; then
  echo "skipped: java: the checks of the Java client: Maven or the JDK is missing"
  case ,${OARLOCK_REQUIRE:-}, in *,all,* | *,java,*) exit 1 ;; *) exit 0 ;; esac
fi
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT

case ${1:-} in
  test)
    PATH=$(realpath "${TEST_PROGRAMS:?must name the folder of the program oarlock}"):$PATH
    "$CHECKOUT/client/java/workspace.sh" "$copy" package
    ;;
  lint)
    "$CHECKOUT/client/java/workspace.sh" "$copy" --quiet -Plint -DskipTests package
    cd "$copy"
    javac -Xlint:all -Werror -cp client/target/classes -d linted driver/*.java examples/*.java
    ;;
  *) echo "usage: $0 test | lint" >&2 && exit 2 ;;
esac
