#!/usr/bin/env bash
# Prints each public declaration of the compiled modules below this folder on a line, for `make compat`.
set -euo pipefail
find ./*/target/classes -name '*.class' -not -path '*/internal/*' -print0 | xargs -0 javap -protected | awk '
  /^[a-z].*\{$/ {
    is_public = $1 == "public"
    match($0, /(class|interface) [^ <]+/)
    type = substr($0, RSTART, RLENGTH)
    sub(/.* /, "", type)
    sub(/ \{$/, "")
    if (is_public) print
  }
  /^  / && is_public { print type ":" substr($0, 2) }
' | LC_ALL=C sort
