#!/usr/bin/env bash
# Plants bugs in real members, and checks that an end-to-end test fails with each bug and passes without it:
#
#   tests/planted-members.sh [BUG...] CARGO_FLAG...
#
# Without names, it plants all bugs. `make planted` builds the programs first, with the same flags.
set -euo pipefail
cd "$(dirname "$0")/.."
declare -A named=()
while [[ $# -gt 0 && $1 != -* ]]; do
  named[$1]=unknown
  shift
done
cargo_flags=("$@")
failed=0

# Prints the verdict of Rust's test harness: `ok. 1 passed`, or `FAILED. 0 passed`.
verdict() { # bug, test program or `lib` for unit tests, test
  local target=--test=$2
  [ "$2" != lib ] || target=--lib
  PLANTED_BUG=$1 cargo test "${cargo_flags[@]}" --workspace "$target" -- --include-ignored --exact "$3" 2>&1 |
    sed -nE 's/^test result: ([^;]*);.*/\1/p' | grep -vx 'ok. 0 passed' || true
}

check() { # bug, test program, test
  if [ ${#named[@]} -gt 0 ]; then
    [ -n "${named[$1]-}" ] || return 0
    named[$1]=known
  fi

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
# A refused --force-new-cluster is tried again at the next start.
check refusal_not_spent e2e_cluster identity::forcing::a_flag_on_all_members_is_refused_and_then_spent
# A member that joins with the flag can force at its next start.
check joiner_stays_armed e2e_cluster identity::forcing::a_majority_outlives_a_forced_member_also_through_restarts
# Members that start together with the flag do not find each other.
check silent_while_probing e2e_cluster identity::forcing::a_flag_on_all_members_is_refused_and_then_spent
# A copy is admitted although its original answers.
check twin_accepted e2e_cluster identity::copies::a_twin_stays_refused_until_the_operator_moves_the_member
# A refused copy counts as a moved member once its original is down.
check twin_forgotten e2e_cluster identity::copies::a_twin_stays_refused_until_the_operator_moves_the_member
# An emptied member founds a cluster at an address that a running cluster lists.
check founder_ignores_address e2e_cluster identity::founders::a_founder_with_another_token_is_refused
# A member does not answer one whose addition it has missed.
check unknown_dropped e2e_cluster identity::unknown_members::a_member_elects_one_whose_addition_it_has_missed
# A member that the state lacks is told that it was removed.
check missing_means_removed e2e_cluster identity::unknown_members::a_member_elects_one_whose_addition_it_has_missed
# The authority's signature is enough for an unknown member.
check any_certificate_admitted e2e_cluster identity::unknown_members::with_tls_and_no_known_member_the_operator_admits_the_host

# The pause after a restore never ends.
check single_site_never_resumes e2e_cluster recoveries::a_restored_cluster_waits_for_the_holders_in_its_backup
# A backup is saved without a look at its blocks.
check send_unverified e2e_cluster damaged_files::a_damaged_leader_gives_no_backup_and_repairs_itself
# Only the current records are read after a start.
check scrub_skips_history e2e_cluster damaged_files::damage_in_the_history_of_all_members_is_found_and_stops_none
# A damaged member stops although no other one has intact tables.
check rebuild_without_source e2e_cluster damaged_files::damage_in_the_history_of_all_members_is_found_and_stops_none
# A salvage applies the entry that it must drop.
check salvage_includes_entry e2e_cluster fatal_entries::a_salvage_drops_the_named_entry_and_changes_no_file

# The age of history counts from the start of the process.
check age_from_start e2e_cluster space::idle_history_ages_through_restarts
# A jump of the wall clock counts as age.
check clock_jump_ages_history e2e_cluster space::a_clock_jump_erases_no_history
# Only further writes start the merges that free disk space.
check merging_needs_write e2e_cluster space::a_quiet_member_returns_nine_tenths_of_its_space
# A client with few watches is disconnected, and the largest holder stays.
check newcomer_evicted e2e_cluster zookeeper::limits::the_largest_holder_of_watches_loses_its_connection

# A remembered login outlasts a change of the password.
check login_survives_password e2e_users tokens::a_fleet_logs_in_at_once_until_its_password_changes
# A restarted member forgets which tokens were in use.
check token_uses_forgotten e2e_users tokens::a_token_in_use_is_valid_at_all_members_and_after_restarts
# A token stays valid after its lifetime.
check expired_token_renews e2e_users tokens::an_expired_token_renews_nothing_and_the_client_has_replaced_it

# A response is no longer charged while it waits for the socket.
check charge_ends_early lib port::h2::tests::a_response_is_charged_while_its_client_does_not_read
# Two lists wait for room while they hold their pages.
check lists_hold_pages lib etcd::kv::tests::only_one_large_response_grows_and_the_others_wait_without_their_pages
# The end of a session keeps the values of its keys in memory.
check session_end_retains_values apply_memory writes::removing_large_values_takes_no_more_memory_than_small_ones
# The memory of an entry's writes is not added up.
check weights_not_added lib writes::tests::heavy_writes_go_one_by_one_and_another_connection_overtakes_them
# Clients take turns by number, and not by cost.
check every_turn_costs_one lib mailbox::fair_queue::tests::tenants_and_connections_share_the_cost_and_not_the_turns
# A cancelled read is executed.
check reset_ignored lib tests::careless_clients::cancelled_requests_are_not_executed

for bug in "${!named[@]}"; do
  if [ "${named[$bug]}" = unknown ]; then
    echo "error: there is no bug named $bug"
    failed=1
  fi
done
exit $failed
