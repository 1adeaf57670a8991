#!/usr/bin/env bash
# Checks the workflows for GitHub with actionlint. Without that program the check is skipped, or fails with
# OARLOCK_REQUIRE=actionlint.
set -euo pipefail
cd "$(dirname "$0")/.."
PATH=$PATH:${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/actionlint-1.7/bin
if ! command -v actionlint >/dev/null; then
  echo "skipped: actionlint: the check of the workflows: deploy/setup.sh --lint installs it with micromamba"
  case ,${OARLOCK_REQUIRE:-}, in *,actionlint,*) exit 1 ;; *) exit 0 ;; esac
fi
exec actionlint .github/workflows/*.yml
