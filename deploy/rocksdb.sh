#!/usr/bin/env bash
# Compiles the RocksDB of the crate librocksdb-sys into DIR/librocksdb.a, unless it is there:
#
#   deploy/rocksdb.sh [--or-download OTHER_DIR] DIR
#
# With --or-download, it compiles only if deploy/download-rocksdb.sh cannot put RocksDB's own build into OTHER_DIR.
#
# The crate's own build script compiles each of 343 files alone, and reading the same headers is most of that work. In
# pieces of some twenty files it takes a third of the time. Without ROCKSDB_LIB_DIR cargo runs the crate's script.
set -euo pipefail
cd "$(dirname "$0")/.."
download=
if [ "$1" = --or-download ]; then
  download=$2
  shift 2
fi
to=$1 pieces=$1/pieces
[ ! -e "$to/librocksdb.a" ] || exit 0

# The flags below are those of the build script of this version.
version=0.19.0+11.8.1
if ! grep -A 1 '^name = "librocksdb-sys"' Cargo.lock | grep -qF "\"$version\""; then
  echo "Cargo.lock has another librocksdb-sys than $version: compare the flags in its build.rs with $0," \
    "and change version and checksum in deploy/download-rocksdb.sh" >&2
  exit 1
fi

# Prints an estimate of the time. The figures are minutes of CPU time on a 2 GHz Xeon.
cores=$(nproc)
announce() { # work, CPU minutes
  echo "$1 takes about $((($2 + cores - 1) / cores)) minutes on $cores idle cores of 2 GHz."
}
first_build() {
  [ -d "$(dirname "$to")/debug" ] || announce "The first build of both programs" 20
}
if [ "$download" ]; then
  [ ! -e "$download/librocksdb.so" ] || exit 0
  deploy/download-rocksdb.sh "$download" && code=0 || code=$?
  [ "$code" -eq 0 ] || [ "$code" -eq 3 ] || exit "$code"
  first_build
  [ "$code" -eq 3 ] || exit 0
fi

# Another checkout may be compiling it.
mkdir -p "$to"
exec {lock}>"$to/lock"
flock "$lock"
[ ! -e "$to/librocksdb.a" ] || exit 0

announce "RocksDB must be compiled first. That is needed once, and" 16

# Cargo knows where the sources are, and gets them if they are missing.
packages=$(cargo metadata --locked --format-version 1 --filter-platform "$(rustc -vV | sed -n 's/^host: //p')")
source_of() { # package
  grep -oE "\"manifest_path\":\"[^\"]*/$1(-[0-9][^\"/]*)?/Cargo.toml\"" <<<"$packages" | cut -d '"' -f 4 | xargs -d '\n' dirname
}
crate=$(source_of librocksdb-sys)
lz4=$(source_of lz4-sys)

flags=(
  -O2 -std=c++20 -fPIC -ffunction-sections -fdata-sections -w -include cstdint
  -I "$crate" -I "$crate/rocksdb" -I "$crate/rocksdb/include" -I "$lz4/liblz4/lib"
  -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX
  -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT
  -DROCKSDB_RANGESYNC_PRESENT
)
read -ra more <<<"${CXXFLAGS:-}"
# A piece takes 1 GB of memory.
at_once=$(awk -v cores="$cores" '/^MemAvailable/ { fit = int($2 / 1e6) } END { print fit < 1 ? 1 : fit < cores ? fit : cores }' /proc/meminfo)

rm -rf "$pieces" # of a run that was killed
mkdir "$pieces"
trap 'rm -rf "$pieces"' EXIT
{ grep -v build_version "$crate/rocksdb_lib_sources.txt" | sed -E 's|^ *(.*[^ ]) *$|#include "rocksdb/\1"|'; echo '#include "build_version.cc"'; } |
  split --lines=22 --additional-suffix=.cc - "$pieces/"
set -- "$pieces"/*.cc
echo "compiling RocksDB in $# pieces, $at_once at once"
compiled=0
# Each finished compiler prints one line, which is counted. After exit code 255, xargs starts no further compilers.
printf '%s\0' "$@" |
  xargs -0 -P "$at_once" -I {} sh -c '"$@" >&2 || exit 255; echo' sh "${CXX:-c++}" "${flags[@]}" "${more[@]}" -c {} -o {}.o |
  while read -r; do echo "RocksDB: $((++compiled)) of $# pieces, after $((SECONDS / 60)) min $((SECONDS % 60)) s"; done
ar crs "$pieces/librocksdb.a" "$pieces"/*.o
mv "$pieces/librocksdb.a" "$to/" # whole or not at all
echo "RocksDB is compiled."
