#!/usr/bin/env bash
# Plants bugs in real members, and checks that an end-to-end test fails with each bug and passes without it:
#
#   tests/planted-members.sh CARGO_FLAG...
#
# `make planted` builds the programs first, with the same flags.
set -euo pipefail
cd "$(dirname "$0")/.."
cargo_flags=("$@")
failed=0

# Prints the verdict of Rust's test harness: `ok. 1 passed`, or `FAILED. 0 passed`.
verdict() { # bug, test program, test
  PLANTED_BUG=$1 cargo test "${cargo_flags[@]}" --workspace --test "$2" -- --exact "$3" 2>&1 |
    sed -nE 's/^test result: ([^;]*);.*/\1/p' || true
}

check() { # bug, test program, test
  if [ "$(verdict none "$2" "$3")" != "ok. 1 passed" ]; then
    echo "error: $2 $3 does not pass without a bug"
    failed=1
  elif [ "$(verdict "$@")" != "FAILED. 0 passed" ]; then
    echo "error: $2 $3 does not find $1"
    failed=1
  else
    echo "$1 was found by $2 $3"
  fi
}

# A member that has stopped for good leaves no note, and starts again.
check stop_note_forgotten e2e_cluster accidents::an_old_copy_of_a_follower_or_the_leader_stops_and_never_starts_again
# An empty directory takes part before enough voters have answered.
check new_directory_votes e2e_cluster accidents::an_emptied_voter_waits_for_the_only_member_that_knows_it
# A rebuild does not keep the old state.
check rebuild_deletes e2e_white_box rebuild::a_wrong_state_is_never_served_and_is_replaced_also_in_an_idle_cluster
exit $failed
