#!/usr/bin/env bash
# Compiles the RocksDB of the crate librocksdb-sys into DIR/librocksdb.a, unless it is there: deploy/rocksdb.sh DIR
#
# The crate's own build script compiles each of 343 files alone, and reading the same headers is most of that work. In
# pieces of some twenty files it takes a third of the time. Without ROCKSDB_LIB_DIR cargo runs the crate's script.
set -euo pipefail
cd "$(dirname "$0")/.."
to=$1 pieces=$1/pieces
[ ! -e "$to/librocksdb.a" ] || exit 0

# The flags below are those of the build script of this version.
version=0.19.0+11.8.1
if ! grep -A 1 '^name = "librocksdb-sys"' Cargo.lock | grep -qF "\"$version\""; then
  echo "Cargo.lock has another librocksdb-sys than $version: compare the flags in its build.rs with $0" >&2
  exit 1
fi

# Another checkout may be compiling it.
mkdir -p "$to"
exec {lock}>"$to/lock"
flock "$lock"
[ ! -e "$to/librocksdb.a" ] || exit 0

# Without any RocksDB this is the first build. It takes 33 minutes of processor time, a quarter of it for RocksDB.
cores=$(nproc) first=
compgen -G "$(dirname "$to")/rocksdb-*/librocksdb.a" >/dev/null || first=yes
if [ "$first" ]; then
  echo "This is the first build. On $cores idle cores the programs take about $((4 + 33 / cores)) minutes," \
    "on busy or slow ones twice as long."
  echo "They need 2 GB in $(dirname "$to"). Later builds compile only what has changed."
fi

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
echo "RocksDB is compiled.${first:+ The Rust crates take about three times as long.}"
