//! Names for each check a deliberate bug that this check must find in a simulated run. Unit tests with invented input
//! cannot show that a run calls the check, and gives it the data that it expects.

/// Each check, with the bug that it must find. Choose a bug that the check finds within a few seeds.
pub(super) const BUG_BY_CHECK: &[(&str, &str)] = &[
    ("answered_in_time", "read_never_answered"),
    ("clients_kept", "mark_is_commit"),
    ("committed_never_changes", "log_alters_term"),
    ("connection_order", "forwards_overtake"),
    ("covered_survives", "covered_by_one"),
    ("election_safety", "forget_votes"),
    ("ephemeral_with_session", "ephemeral_left_behind"),
    ("errors_of_four_kinds", "hidden_copy_refused"),
    ("exactly_once", "forget_before_deadline"),
    ("forward_only", "failover_without_jump"),
    ("hears_in_time", "keep_alive_while_behind"),
    ("lag_is_upper_bound", "lag_without_quorum"),
    ("linearizable", "reuse_read_context"),
    ("lock_delay_kept", "ignore_lock_delay"),
    ("lock_exclusive", "grant_to_two"),
    ("lock_fifo", "overtake_waiters"),
    ("lock_no_lost_wakeup", "forget_to_settle"),
    ("log_matching", "log_alters_content"),
    ("log_time", "stamp_from_wall"),
    ("loss_is_stated", "only_last_break"),
    ("membership_agreement", "learner_stays_listed"),
    ("one_trusted_holder", "failover_without_pause"),
    ("release_level", "raise_without_asking"),
    ("revision_monotone", "revision_runs_ahead"),
    ("revision_order", "reuse_revision"),
    ("session_eventually", "expire_never"),
    ("session_not_early", "expire_early"),
    ("session_stays_gone", "touch_behind_close"),
    ("shard_delay_kept", "ignore_reassign_delay"),
    ("shard_eventually_owned", "shard_stays_withheld"),
    ("shard_exclusive", "grant_owned_shard"),
    ("shard_handoff_kept", "handoff_ends_early"),
    ("shard_token", "shard_keeps_token"),
    ("state_agreement", "skip_entry"),
    ("timeline_agreement", "order_without_seal"),
    ("token_exclusive", "ignore_guards"),
    ("watch_atomic", "watch_splits_revision"),
    ("watch_bookmarkable", "progress_too_early"),
    ("watch_no_duplicate", "watch_repeats_event"),
    ("watch_no_gap", "watch_drops_event"),
    ("watch_ordered", "watch_reverses_events"),
    ("watch_resumable", "watch_starts_late"),
    ("zookeeper_events", "event_behind_reply"),
    ("zookeeper_reads", "read_overtakes_write"),
    ("zookeeper_writes", "write_after_gap"),
];

/// Returns the name of the file in `src/checks` that has a check.
#[cfg(any(test, feature = "plant"))]
pub(super) fn file_name(check: &str) -> String {
    match check {
        "zookeeper_reads" | "zookeeper_events" => "reads.rs".to_owned(),
        "zookeeper_writes" => "writes.rs".to_owned(),
        _ => format!("{check}.rs"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::plants;
    use std::collections::BTreeSet;
    use std::path::Path;

    /// Files in `src/checks` that have no check.
    const WITHOUT_CHECK: [&str; 2] = ["mod.rs", "tree.rs"];

    fn file_names(directory: &Path) -> Vec<String> {
        let mut names = Vec::new();
        for entry in directory.read_dir().unwrap().map(Result::unwrap) {
            if entry.path().is_dir() {
                names.extend(file_names(&entry.path()));
            } else {
                names.push(entry.file_name().into_string().unwrap());
            }
        }
        names
    }

    #[test]
    fn every_check_has_a_bug_to_find() {
        let package = std::env::var("CARGO_MANIFEST_DIR").expect("cargo says where the package is");
        let mut files = file_names(&Path::new(&package).join("src/checks"));
        files.retain(|name| !WITHOUT_CHECK.contains(&name.as_str()));
        let listed: BTreeSet<String> = BUG_BY_CHECK.iter().map(|(check, _)| file_name(check)).collect();
        for file in &files {
            assert!(listed.contains(file), "add a deliberate bug for the check in {file} to BUG_BY_CHECK");
        }
        assert_eq!(files.len(), listed.len(), "a listed check has no file, or two files have one name");
    }

    #[test]
    fn every_listed_bug_exists_and_has_one_check() {
        for (check, name) in BUG_BY_CHECK {
            let bug = plants::all().find(|bug| bug.name == *name);
            assert_eq!(bug.and_then(plants::PlantedBug::expected_check), Some(*check), "{name}");
        }
    }
}
