#!/usr/bin/env bash
# Downloads RocksDB's own build of its shared library into DIR, unless it is there: deploy/download-rocksdb.sh DIR
#
# RocksDB publishes the library inside a Maven artifact. It has the whole C API, and needs no Java. `mvn` gets it, so that
# your mirrors apply. Exit code 3 means that this machine cannot get or use it, and RocksDB must be compiled.
set -euo pipefail
to=$(realpath -m "$1")
[ ! -e "$to/librocksdb.so" ] || exit 0

# deploy/rocksdb.sh checks that Cargo.lock has this version.
version=11.8.1
sha256=826c39c35f6a59b7ec9833dd0a813188f310506129ef5e19518611ddbc67ad2d

unavailable() { # reason
  echo "RocksDB's own build cannot be used: $1."
  exit 3
}
case $(uname -m) in
  x86_64) library=librocksdbjni-linux64.so ;;
  aarch64) library=librocksdbjni-linux-aarch64.so ;;
  *) unavailable "it is not tested on $(uname -m)" ;;
esac
command -v mvn >/dev/null || unavailable "it is downloaded with mvn, which is not installed (Debian's package maven)"

mkdir -p "$to"
scratch=$(mktemp -d -p "$to")
trap 'rm -rf "$scratch"' EXIT
# mvn handles Ctrl-C itself, and then ends as after a failed download.
trap 'exit 130' INT
cd "$scratch"
echo "downloading RocksDB $version with mvn"
jar=rocksdbjni-$version-linux64.jar
if ! MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" timeout --foreground 600 mvn --batch-mode --quiet \
  org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy \
  -Dartifact="org.rocksdb:rocksdbjni:$version:jar:linux64" -DoutputDirectory=. >mvn.log 2>&1 </dev/null ||
  [ ! -f "$jar" ]; then
  head -n 3 mvn.log
  unavailable "the download failed"
fi

if ! sha256sum --check --status <<<"$sha256  $jar"; then
  echo "$jar does not have the SHA-256 $sha256, so it is not the file that RocksDB has published." >&2
  echo "Remove org/rocksdb/rocksdbjni from your local Maven repository (~/.m2/repository), and check your mirror." >&2
  exit 1
fi
unzip -q "$jar" "$library"
if ldd "./$library" 2>&1 | grep 'not found'; then
  unavailable "it needs libraries that this machine lacks"
fi

# librocksdb.so is a linker script. Programs that are linked with it contain the library's whole path, so they start
# without LD_LIBRARY_PATH. It is moved last, so that the directory is either complete or counts as empty.
echo "INPUT(\"$to/$library\")" >librocksdb.so
mv "$library" librocksdb.so "$to/"
