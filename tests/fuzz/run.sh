#!/usr/bin/env bash
# Builds the fuzz targets, and runs one after the other: tests/fuzz/run.sh SECONDS [TARGET...]
#
# Goes on after a target has failed, and then ends with exit code 1. The folder `fuzz/TARGET` in cargo's target directory
# has the target's corpus, its last log, and the inputs that made it fail.
set -euo pipefail
cd "$(dirname "$0")"
seconds=$1
shift

# The targets must test the versions of libraries that the server is built with. Cargo keeps those, and adds libFuzzer.
cp ../../Cargo.lock Cargo.lock
cargo update --quiet --workspace

targets=("$@")
if [ $# -eq 0 ]; then mapfile -t targets < <(cargo fuzz list --fuzz-dir .); fi
work=${CARGO_TARGET_DIR:-$HOME/.cache/oarlock/target}/fuzz
programs=$work/build/$(rustc -vV | sed -n 's/^host: //p')/debug

# Sanitizers need a nightly compiler, and find little in code without `unsafe`.
cargo fuzz build --fuzz-dir . --target-dir "$work/build" --dev --sanitizer none

# Adds the first file of entries from each kept archive to a corpus.
add_kept_archives() { # corpus
  local archive name
  for archive in ../kept/first-archive.tar.gz ../kept/*/archive.tar.gz; do
    name=$(tar -tzf "$archive" | grep '\.entries$' | sort | sed -n 1p)
    { printf R && tar -xzOf "$archive" "$name"; } >"$1/kept-${name##*/}"
  done
}

export RUST_BACKTRACE=0 # a backtrace would push the message of a panic out of the lines that are shown
failed=()
for target in "${targets[@]}"; do
  [ -x "$programs/$target" ] || { echo "there is no fuzz target $target" >&2 && exit 2; }
  folder=$work/$target
  mkdir -p "$folder/corpus"
  if [ "$target" = files ]; then add_kept_archives "$folder/corpus"; fi
  # Without a sanitizer, libFuzzer sees only memory that was written to. `ulimit` also stops a huge allocation.
  if (ulimit -d $((1 << 20)) && FUZZ_CORPUS=$folder/corpus exec "$programs/$target" "$folder/corpus" \
    -max_total_time="$seconds" -max_len=5000 -rss_limit_mb=512 -timeout=60 -artifact_prefix="$folder/") >"$folder/log" 2>&1; then
    echo "$target: $(grep -aw DONE "$folder/log")"
  else
    tail -n 30 "$folder/log" | cut -c 1-500
    echo "$target failed. To repeat it with the input that is named above: $programs/$target FILE"
    failed+=("$target")
  fi
done
[ ${#failed[@]} -eq 0 ] || { echo "failed: ${failed[*]}" && exit 1; }
