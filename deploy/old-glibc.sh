#!/usr/bin/env bash
# Runs cargo so that the programs need only glibc 2.28: deploy/old-glibc.sh DIR cargo build ...
#
# C and C++ are compiled, and everything is linked, by conda-forge's GCC, which has the headers and libraries of that
# glibc. DIR gets a RocksDB from this compiler. Without the compiler, the command runs unchanged.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 DIR COMMAND..." >&2; exit 2; }
deploy=$(dirname "$0") folder=$(realpath -m "$1")
shift

"$deploy/setup.sh" --old-glibc
tools=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/gxx_linux-64-14/bin/x86_64-conda-linux-gnu
if [ ! -x "$tools-g++" ]; then
  echo "The compiler for glibc 2.28 is not installed: that needs micromamba, on x86_64." \
    "The programs are built with this machine's compiler, so they will need a newer glibc and libstdc++." >&2
  exec "$@"
fi
echo "Building for glibc 2.28."
export CC=$tools-gcc CXX=$tools-g++ ROCKSDB_LIB_DIR=$folder ROCKSDB_STATIC=1
"$deploy/rocksdb.sh" "$folder"

# rustc asks for -lstdc++ and -lgcc_s by name, so -static-libstdc++ and -static-libgcc have no effect. Instead, the
# linker first searches a folder that has only their static forms.
mkdir -p "$folder/static"
ln -sf "$("$CXX" -print-file-name=libstdc++.a)" "$folder/static/"
echo 'GROUP(-lgcc_eh -lgcc)' >"$folder/static/libgcc_s.a"
# With conda-forge's own specs, programs would load libraries from the compiler's folder on every machine (RPATH).
linker=("$CC" -specs=builtin.specs "-Wl,--sysroot=$("$CC" -print-sysroot)" -L "$folder/static")
printf '#!/usr/bin/env bash\nexec %s "$@"\n' "${linker[*]@Q}" >"$folder/linker"
chmod +x "$folder/linker"
CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=$folder/linker exec "$@"
