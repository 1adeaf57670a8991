#!/usr/bin/env bash
# Checks shell scripts with shellcheck, and Python with ruff and mypy. deploy/lint-exceptions.txt names the files that are
# left out.
set -euo pipefail
cd "$(dirname "$0")/.."
PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/python-linters/bin:$PATH

# Prints the files of one language, also those that are not committed yet.
files() { # extension, pattern of the first line
  local file
  git ls-files --cached --others --exclude-standard | grep -vxF -f deploy/lint-exceptions.txt |
    while read -r file; do
      [ -f "$file" ] || continue
      if [[ $file == *."$1" ]] || { [[ ${file##*/} != *.* || -x $file ]] && head -n 1 "$file" | grep -qE "$2"; }; then
        echo "$file"
      fi
    done
}

failed=0
files sh '^#!.*\b(ba)?sh$' | xargs -d '\n' shellcheck --external-sources --source-path=SCRIPTDIR || failed=1
files py '^#!.*python' | xargs -d '\n' ruff check --no-cache --line-length 130 || failed=1
# The Python client is published, so its pyproject.toml has stricter rules, and it is formatted.
ruff check --no-cache client/python || failed=1
ruff format --no-cache --check --exclude '*.md' client/python || failed=1
# The files that are left out stay so when others import them.
files py '^#!.*python' | xargs -d '\n' mypy --strict --follow-imports=silent --cache-dir=/dev/null --scripts-are-modules || failed=1
exit $failed
