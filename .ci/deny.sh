#!/usr/bin/env bash
# Runs checks of cargo-deny on all packages, by the rules of deny.toml: .ci/deny.sh CHECK...
#
# If cargo-deny or a package is missing, the checks are skipped. With OARLOCK_REQUIRE=cargo-deny, they fail instead.
set -euo pipefail
cd "$(dirname "$0")/.."
PATH=$PATH:${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/cargo-deny-0.19/bin
skip() { # checks, reason
  echo "skipped: cargo-deny: $1: $2"
  case ",${OARLOCK_REQUIRE:-}," in *,cargo-deny,*) exit 1 ;; esac
  exit 0
}
command -v cargo-deny >/dev/null || skip "$*" "not installed; deploy/setup.sh --lint does it with micromamba"
# It reads the packages for all platforms, of which a build fetches only those for this one.
cargo fetch --locked --quiet || skip "$*" "a package for another platform cannot be fetched"
exec cargo-deny --locked check "$@"
