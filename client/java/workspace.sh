#!/usr/bin/env bash
# Copies the Java client into a folder, and runs Maven there: workspace.sh FOLDER MAVEN_ARGUMENTS...
#
# Tests, linters and packages use such a copy, so that they can run side by side and leave the checkout clean. The copy also
# has the sources of the scenarios' driver and of the benchmark.
set -euo pipefail
source=$(dirname "$(realpath "$0")")

mkdir -p "$1"
cd "$1"
shift
tar -c -C "$source" --exclude=target --exclude=dependency-reduced-pom.xml . | tar -x
cp -r "$source/../../tests/clients/drivers/java/driver" .
cp -rT "$source/../../bench/java_client" bench
# The other options halve the processor time of a short run.
MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}" mvn --batch-mode --no-transfer-progress "$@" >&2 </dev/null
