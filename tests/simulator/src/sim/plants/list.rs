//! The list of deliberate bugs, except for those in a member's [outputs](super::outputs).

use super::PlantedBug;

/// Bug that random seeds find.
pub(super) const fn found_by_seeds(name: &'static str, area: &'static str, what: &'static str) -> PlantedBug {
    PlantedBug { name, area, what, scenario_name: "" }
}

/// Bug that only the scenario `scenario_name` finds.
const fn found_by_scenario(
    name: &'static str,
    area: &'static str,
    what: &'static str,
    scenario_name: &'static str,
) -> PlantedBug {
    PlantedBug { name, area, what, scenario_name }
}

/// Area of the bugs that only runs with several sites can find.
pub(super) const SITES: &str = "sites";

/// Area of the bugs that only runs with a shard pool can find.
pub(super) const POOLS: &str = "pools";

/// Area of the bugs that only runs with ZooKeeper's clients can find.
pub(super) const ZOOKEEPER: &str = "zookeeper";

/// Area of the bugs that only runs with accusations can find.
pub(super) const MISTAKES: &str = "mistakes";

/// Area of the bugs that only runs with one long fault can find.
pub(super) const HALF_ALIVE: &str = "half-alive";

/// List of the bugs.
pub(super) const ALL: [PlantedBug; 133] = [
    found_by_seeds("skip_sync", "storage", "the log is not synced"),
    found_by_seeds(
        "answer_before_persist",
        "storage",
        "votes and acknowledgements are sent before they are on disk",
    ),
    found_by_seeds("forget_votes", "consensus", "the vote is not made durable"),
    found_by_seeds(
        "term_before_entries",
        "storage",
        "the term is synced by itself, and the entries with it are not",
    ),
    found_by_scenario(
        "ignore_sync_error",
        "storage",
        "a sync that failed counts as done",
        "failed_sync_then_power_cut",
    ),
    found_by_scenario(
        "index_before_data",
        "storage",
        "the applied index reaches the disk before the changes of its entries",
        "kill_between_apply_and_index",
    ),
    found_by_seeds("truncate_above_flushed", "storage", "the log is truncated before the state is on disk"),
    found_by_scenario(
        "revision_of_newest_event",
        "storage",
        "a member that starts takes the revision from the newest event",
        "compaction_of_newest_tombstone_then_crash",
    ),
    found_by_seeds("skip_entry", "state", "one member loses the changes of an entry"),
    found_by_seeds("reuse_revision", "state", "two transactions share a revision"),
    found_by_scenario(
        "compacted_by_local_progress",
        "state",
        "compacted revisions can be read until they are removed from disk",
        "transaction_reads_what_is_compacted",
    ),
    found_by_seeds("lease_reads", "reads", "a leader answers reads without asking a quorum"),
    found_by_scenario(
        "reuse_read_context",
        "reads",
        "rounds of one term share a context: late answers confirm later reads",
        "late_answers_to_an_earlier_round",
    ),
    found_by_scenario(
        "read_before_own_term",
        "reads",
        "a new leader answers reads before it has committed in its term",
        "read_right_after_election",
    ),
    found_by_seeds("snapshot_forgets_dedup", "snapshots", "snapshots lack the remembered outcomes"),
    found_by_scenario(
        "snapshot_forgets_users",
        "snapshots",
        "snapshots lack users and roles",
        "users_travel_in_snapshots",
    ),
    found_by_scenario(
        "hole_behind_snapshot",
        "snapshots",
        "the first entry after a snapshot is skipped",
        "log_goes_on_where_snapshot_ends",
    ),
    found_by_scenario(
        "snapshot_never_reported",
        "snapshots",
        "a leader never learns that a snapshot did not arrive",
        "snapshot_receiver_dies",
    ),
    found_by_scenario(
        "learner_stays_listed",
        "membership",
        "a promoted learner is listed as a learner",
        "promoted_learner_restarts",
    ),
    found_by_scenario(
        "believe_empty_disk",
        "membership",
        "a member that lost its log continues with its old id",
        "wiped_member_finds_out",
    ),
    found_by_seeds(
        "raise_without_asking",
        "membership",
        "the release level rises although a member does not know it",
    ),
    found_by_seeds("expire_early", "sessions", "sessions end before their timeout"),
    found_by_seeds("expire_never", "sessions", "sessions without keep-alives never expire"),
    found_by_seeds("inherit_nothing", "sessions", "a new leader does not know what its predecessor promised"),
    found_by_scenario(
        "count_stalls",
        "sessions",
        "time in which the leader was stalled counts towards the timeouts of sessions",
        "stalled_time_is_credited",
    ),
    found_by_scenario("touch_behind_expiry", "sessions", "an expiry is ignored", "keep_alive_behind_expiry"),
    found_by_scenario("touch_behind_close", "sessions", "marks are ignored", "keep_alive_behind_close"),
    found_by_scenario("touch_waits_for_applying", "sessions", "a commit is ignored", "lock_outlasts_lag"),
    found_by_scenario(
        "alive_after_close",
        "sessions",
        "a session that was closed can be kept alive",
        "keep_alive_after_close",
    ),
    found_by_scenario(
        "ephemeral_without_session",
        "sessions",
        "an ephemeral key is created although its session has ended",
        "ephemeral_create_races_close",
    ),
    found_by_seeds(
        "ephemeral_left_behind",
        "sessions",
        "an ephemeral key remains after its session has ended",
    ),
    found_by_scenario(
        "repeat_executes",
        "exactly once",
        "a write that is repeated is executed again",
        "repeated_until_answered",
    ),
    found_by_seeds(
        "unknown_as_not_proposed",
        "exactly once",
        "a write with an unknown outcome is reported as not done",
    ),
    found_by_seeds("ignore_guards", "tokens", "fencing tokens are not checked"),
    found_by_seeds("ignore_lock_guards", "tokens", "tokens of locks are not checked"),
    found_by_seeds(
        "grant_to_two",
        "locks",
        "a lock that is taken, and that nobody waits for, counts as free",
    ),
    found_by_seeds("overtake_waiters", "locks", "a reader overtakes a waiting writer"),
    found_by_seeds("forget_to_settle", "locks", "locks of an ended session are not granted to their waiters"),
    found_by_seeds("keep_dead_waiters", "locks", "a session that ends stays in the queues"),
    found_by_seeds(
        "ignore_lock_delay",
        "locks",
        "the lock of an expired session is free without its lock-delay",
    ),
    found_by_seeds("elapse_never", "locks", "the leader never ends a lock-delay"),
    found_by_seeds(
        "token_is_ticket",
        "locks",
        "a waiter's token is the revision at which it joined the queue",
    ),
    found_by_seeds("grant_owned_shard", POOLS, "a wrong plan grants a shard that has an owner"),
    found_by_seeds(
        "shard_keeps_token",
        POOLS,
        "an instance that returns gets its shards with the old tokens",
    ),
    found_by_seeds("ignore_shard_guards", POOLS, "tokens of shards are not checked"),
    found_by_seeds(
        "ignore_reassign_delay",
        POOLS,
        "shards of an expired session wait only for the lock delay",
    ),
    found_by_seeds("handoff_ends_early", POOLS, "the target of a move gets half of the handoff timeout"),
    found_by_seeds("shard_stays_withheld", POOLS, "a shard stays withheld after its delay"),
    found_by_scenario("quota_keeps_deleted", "quotas", "deleted keys still count", "tenant_at_its_quota"),
    found_by_scenario(
        "quota_ignores_growth",
        "quotas",
        "a value may grow beyond the quota",
        "tenant_at_its_quota",
    ),
    found_by_scenario(
        "permission_before_entry",
        "permissions",
        "a revocation takes effect only after its log entry",
        "write_follows_revocation",
    ),
    found_by_scenario(
        "login_outlives_password",
        "permissions",
        "a login stays valid when the password changes",
        "write_follows_revocation",
    ),
    found_by_scenario("restore_grants_at_once", "restore", "no pause follows it", "backup_with_held_lock"),
    found_by_scenario("recovery_moves_anchor", "restore", "each one skips", "ten_years_of_recoveries"),
    found_by_scenario("force_begins_lower", "restore", "forcing ignores the date", "ten_years_of_recoveries"),
    found_by_scenario("sites_skip_nothing", "restore", "failovers are ignored", "backup_misses_failovers"),
    found_by_scenario(
        "found_without_date",
        "restore",
        "two restores of one backup give out the same revisions",
        "backup_restored_twice",
    ),
    found_by_scenario(
        "restore_keeps_sessions",
        "restore",
        "sessions and their locks survive a restore",
        "backup_with_held_lock",
    ),
    found_by_scenario(
        "at_ignores_steps",
        "restore",
        "a restore to a time ignores the jumps of the clock",
        "restore_after_wrong_clock",
    ),
    found_by_seeds("watch_drops_event", "watches", "a watcher that is behind misses an event"),
    found_by_scenario(
        "watch_skips_snapshot",
        "watches",
        "a watch misses the events in an installed snapshot",
        "watch_on_member_that_installs_snapshot",
    ),
    found_by_scenario(
        "overtaken_in_silence",
        "watches",
        "a watch skips compacted events without an error",
        "slow_watch_overtaken_by_compaction",
    ),
    found_by_scenario(
        "progress_too_early",
        "watches",
        "a progress notification is sent before the events that it covers",
        "progress_asked_of_slow_watch",
    ),
    found_by_scenario(
        "reclaim_at_mark",
        "watches",
        "deletions at the compacted revision are reclaimed",
        "watch_at_compaction",
    ),
    found_by_scenario(
        "future_is_now",
        "watches",
        "a watch from a future revision gets earlier events",
        "watch_from_the_future",
    ),
    found_by_scenario(
        "forwards_overtake",
        "exactly once",
        "forwarded writes enter the log in reverse order",
        "pipelined_writes_keep_their_order",
    ),
    found_by_seeds("apply_uncommitted", "slow members", "entries are applied before they are committed"),
    found_by_scenario(
        "count_own_disk_early",
        "slow members",
        "a leader counts its own disk before the sync has ended",
        "one_disk_is_no_majority",
    ),
    found_by_scenario(
        "flush_before_log",
        "slow members",
        "the state reaches the disk before the log",
        "power_cut_while_ahead_of_disk",
    ),
    found_by_scenario(
        "take_over_alone",
        "slow members",
        "a follower takes over although no majority suspects the leader",
        "one_slow_link_keeps_the_leader",
    ),
    found_by_scenario(
        "suspect_without_comparing",
        "slow members",
        "a follower suspects the leader although no other member is faster",
        "busy_cluster_keeps_the_leader",
    ),
    found_by_scenario(
        "patience_never_grows",
        "slow members",
        "a takeover does not raise the limits for the next one",
        "every_leader_is_a_little_slow",
    ),
    found_by_scenario(
        "health_by_read",
        "slow members",
        "a member counts as healthy although only reads work",
        "disks_of_all_followers_hang",
    ),
    found_by_seeds(
        "failover_keeps_all",
        SITES,
        "a failover keeps entries that are not known to be committed",
    ),
    found_by_seeds(
        "failover_without_majority",
        SITES,
        "the members that answer take over, although they are no majority of their site",
    ),
    found_by_seeds("order_without_seal", SITES, "members that took an order still talk to the old timeline"),
    found_by_seeds("timeline_of_any_site", SITES, "two sites may begin timelines with the same number"),
    found_by_seeds(
        "failover_relative_jump",
        SITES,
        "a timeline's revisions begin at a fixed distance from the last kept one",
    ),
    found_by_seeds("failover_keeps_tokens", SITES, "locks are not granted anew after a failover"),
    found_by_seeds("covered_by_one", SITES, "a write is covered when one member of each site knows it"),
    found_by_seeds("stop_own_group", SITES, "a member that enters its timeline late stops its own group"),
    found_by_seeds(
        "failover_ignores_told",
        SITES,
        "a failover does not go above the timeline that clients tell of",
    ),
    found_by_seeds("return_keeps_log", SITES, "a returning member keeps its log and its state"),
    found_by_seeds("count_before_catching_up", SITES, "a new member counts for its site at once"),
    found_by_seeds("failover_without_jump", SITES, "revisions go on after a failover as if nothing was lost"),
    found_by_seeds("failover_without_pause", SITES, "locks change hands right after a failover"),
    found_by_seeds("return_keeps_id", SITES, "a returning member starts empty under its old id"),
    found_by_seeds("only_last_break", SITES, "only the last failover's revisions count as lost"),
    found_by_seeds("read_before_timeline", SITES, "a member with an order answers reads from the lost tail"),
    found_by_seeds("lag_without_quorum", SITES, "a leader that was replaced still reports a small lag"),
    found_by_seeds("known_before_disk", SITES, "a member reports a commit index that is not on its disk"),
    found_by_scenario(
        "equal_timeline_ignored",
        SITES,
        "two groups in one timeline both take writes",
        "two_groups_in_one_timeline",
    ),
    found_by_scenario(
        "pause_per_leader",
        SITES,
        "each new leader begins the pause after a failover again",
        "leader_changes_during_pause",
    ),
    found_by_scenario(
        "forward_after_answer",
        "time",
        "a member sends a write again after it has answered",
        "answered_write_stays_lost",
    ),
    found_by_scenario(
        "session_counts_from_load",
        "time",
        "a restart gives every session its whole timeout again",
        "session_ends_among_restarts",
    ),
    found_by_seeds("stamp_from_wall", "time", "log time follows the wall clock"),
    found_by_seeds("clock_keeps_highest", "time", "a log clock is never set back"),
    found_by_scenario(
        "stamp_before_applied",
        "time",
        "a new leader stamps entries before it has applied the earlier ones",
        "new_leader_clock_is_ahead",
    ),
    found_by_seeds("deadline_ignored", "retries", "a write is executed after its deadline"),
    found_by_seeds(
        "forget_before_deadline",
        "retries",
        "an outcome is forgotten before its write's deadline",
    ),
    found_by_scenario(
        "renew_with_open_copy",
        "retries",
        "a client takes a new deadline while a copy may still arrive",
        "repeated_after_its_retention",
    ),
    found_by_seeds(
        "open_copy_no_effect",
        "retries",
        "a client says that nothing was done while a copy may still arrive",
    ),
    found_by_scenario(
        "repeat_does_not_extend",
        "retries",
        "an outcome is forgotten before the deadline of a second call",
        "second_call_has_later_deadline",
    ),
    found_by_scenario(
        "hidden_copy_refused",
        "retries",
        "a write whose effect is in a snapshot is reported as rejected",
        "snapshot_hides_forgotten_write",
    ),
    found_by_seeds(
        "report_uncommitted",
        "membership",
        "a member tells the others to remember an entry that may be replaced",
    ),
    found_by_scenario(
        "directory_id_ignored",
        "identity",
        "a member with another directory is accepted",
        "empty_directory_meets_early_witness",
    ),
    found_by_scenario(
        "position_ignored",
        "identity",
        "a member whose log has gone back is accepted",
        "old_copy_meets_witness_last",
    ),
    found_by_scenario(
        "vote_before_handshakes",
        "identity",
        "a member votes before it has tried to reach all voters",
        "old_copy_meets_witness_last",
    ),
    found_by_scenario(
        "committed_not_compared",
        "identity",
        "a member runs on although its committed entries contradict the leader's",
        "abandoned_history_meets_leader",
    ),
    found_by_scenario(
        "scrub_trusts_sum",
        "repair",
        "the scrub believes the stored digest instead of the records",
        "wrong_record_is_never_written",
    ),
    found_by_scenario(
        "believe_one_member",
        "repair",
        "a single other digest replaces a member's state",
        "wrong_leader_and_its_copy",
    ),
    found_by_scenario(
        "serve_unconfirmed",
        "repair",
        "a member serves before its state is confirmed",
        "wrong_state_is_read_at_once",
    ),
    found_by_scenario(
        "copy_votes",
        "repair",
        "a copy of a state counts as a witness",
        "wrong_leader_and_its_copy",
    ),
    found_by_scenario(
        "removal_not_durable",
        "consensus",
        "a removal takes effect before its commit is on disk",
        "last_of_two_loses_power",
    ),
    found_by_seeds("read_overtakes_write", ZOOKEEPER, "a read does not wait for the writes before it"),
    found_by_seeds(
        "reconnect_without_fence",
        ZOOKEEPER,
        "writes of the old connection take effect after a reconnect",
    ),
    found_by_seeds("write_after_gap", ZOOKEEPER, "a write takes effect although an earlier one was lost"),
    found_by_seeds("event_behind_reply", ZOOKEEPER, "an event follows a reply that shows its change"),
    found_by_seeds(
        "ping_without_quorum",
        ZOOKEEPER,
        "a member replies although it cannot keep the session alive",
    ),
    found_by_seeds(
        "ephemeral_znode_left_behind",
        ZOOKEEPER,
        "an ephemeral znode remains after its session has ended",
    ),
    found_by_seeds("believe_unverified", MISTAKES, "an unverified caller can stop a member"),
    found_by_seeds("unverified_ignored", MISTAKES, "an unverified witness makes no member wait"),
    found_by_seeds("proof_ignored", MISTAKES, "a proof of lost data counts only as a claim"),
    found_by_seeds("obey_claim", MISTAKES, "a member with a leader waits after a claim"),
    found_by_seeds("overruling_forgotten", MISTAKES, "an overruling is not stored"),
    found_by_seeds("claim_ignored", MISTAKES, "a member without a leader goes on after a claim"),
    found_by_seeds("established_for_ever", MISTAKES, "a survivor never gives way to a recovery"),
    found_by_seeds("anybody_releases", MISTAKES, "a member that has overruled nobody ends a wait"),
    found_by_seeds("learner_releases", MISTAKES, "a learner ends the wait of voters"),
    found_by_seeds("overrule_only_deletes", MISTAKES, "an operator's order only deletes the accusations"),
    found_by_seeds("order_covers_all", MISTAKES, "an order to a waiting member covers later accusers"),
    found_by_seeds("keep_alive_while_behind", HALF_ALIVE, "a member that is behind keeps its sessions"),
    found_by_seeds("mark_is_commit", HALF_ALIVE, "the mark is the commit index, which a busy cluster lacks"),
];
