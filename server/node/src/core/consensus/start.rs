//! Checks at start-up that log, state and options fit together.
//!
//! The raft crate panics on inconsistent indexes, or does not notice them at all. This module checks every relation
//! that the crate relies on, and names the violation in its error.

use super::options::{ENTRY_BYTES_MAX, INFLIGHT_MAX};
use super::{ReplicaOptions, ReplicaStartError, SnapshotMeta, conf, failover};
use crate::storage::{LogStore, StorageResult};
use raft::eraftpb::{ConfState, HardState};
use raft::{Config, ReadOnlyOption};

/// Room among the uncommitted entries that only the leader's own commands can use, in bytes.
const OWN_COMMANDS_BYTES: usize = 4 << 20;

/// Completes the installation of a snapshot after a crash between replacing the state and resetting the log. Call it
/// before [`Replica::new`](super::Replica::new), and only with the snapshot whose installation is known to be
/// unfinished: with any other index, a log that lost entries would be mistaken for one that still needs its reset.
/// Does nothing if the log already contains the snapshot's last entry.
///
/// # Errors
/// The log cannot be written.
pub fn finish_install(log: &mut dyn LogStore, snapshot: &SnapshotMeta) -> StorageResult<()> {
    if snapshot.index < log.base().0 || log.term(snapshot.index)? == Some(snapshot.term) {
        return Ok(());
    }
    let mut hard_state = log.hard_state();
    if hard_state.term < snapshot.term {
        hard_state.term = snapshot.term;
        hard_state.vote = 0;
    }
    // Entries after the snapshot conflict with it and were never committed.
    hard_state.commit = snapshot.index;
    log.reset(snapshot.index, snapshot.term, &hard_state)
}

/// Returns the hard state and configuration to start from.
pub(super) fn check(
    options: &ReplicaOptions,
    log: &mut dyn LogStore,
) -> Result<(HardState, ConfState), ReplicaStartError> {
    let (applied, first, last) = (options.applied, log.first_index(), log.last_index());
    if applied > last {
        return Err(ReplicaStartError::LogLost { applied, last });
    }
    if applied + 1 < first {
        return Err(ReplicaStartError::Gap { applied, first });
    }
    if let Some(order) = &options.failover {
        failover::cut_log(log, order, applied)?;
    }
    let stored = log.hard_state();
    let mut hard_state = stored.clone();
    // A change of the commit index alone is not always synced. Applied entries were committed, so the index can be
    // raised to them. The checks above have made sure that nothing else is lost.
    hard_state.commit = hard_state.commit.max(applied);
    if hard_state.commit > last {
        let what = format!("entry {} is committed, but the last one is {last}", hard_state.commit);
        return Err(ReplicaStartError::Inconsistent { what });
    }
    raise_term(&mut hard_state, log)?;
    if hard_state != stored {
        log.append(&[], Some(&hard_state))?;
        log.sync()?;
    }
    let ordered = options.failover.as_ref().map(|order| order.conf_state());
    let conf = conf::decode(ordered.as_ref().unwrap_or(&options.conf_state))
        .map_err(|error| ReplicaStartError::Options(error.to_string()))?;
    Ok((hard_state, conf))
}

/// Raises the term of the hard state to that of the last entry. It can be lower in two cases: a new log has a base
/// but no hard state of its own, and after a torn write the entries may have survived without the hard state that
/// followed them. This member acknowledged nothing and voted for nobody in that term, so it can enter the term
/// without a vote.
fn raise_term(hard_state: &mut HardState, log: &dyn LogStore) -> Result<(), ReplicaStartError> {
    let last_term = log.term(log.last_index())?.unwrap_or_default();
    if hard_state.term < last_term {
        hard_state.term = last_term;
        hard_state.vote = 0;
    }
    Ok(())
}

/// Configuration of the raft crate.
pub(super) fn config(options: &ReplicaOptions) -> Result<Config, ReplicaStartError> {
    let config = Config {
        id: options.node.get(),
        election_tick: options.election_ticks,
        heartbeat_tick: options.heartbeat_ticks,
        applied: options.applied,
        max_size_per_msg: options.max_message_bytes,
        max_inflight_msgs: INFLIGHT_MAX,
        // The last entry with writes may exceed `queue_bytes`, and touches must still find room.
        max_uncommitted_size: (options.queue_bytes + ENTRY_BYTES_MAX + OWN_COMMANDS_BYTES) as u64,
        max_committed_size_per_ready: options.ready_bytes(),
        // Pre-votes keep a member that was cut off from disturbing the others when it returns. The quorum check makes
        // a leader notice that it was cut off.
        pre_vote: true,
        check_quorum: true,
        // [`Replica::announce_commit`](super::Replica::announce_commit) replaces these broadcasts.
        skip_bcast_commit: true,
        // Lease-based reads would rely on clocks and on processes that never pause.
        read_only_option: ReadOnlyOption::Safe,
        ..Config::default()
    };
    let config = super::planted_bugs::config(config);
    config.validate().map_err(|error| ReplicaStartError::Options(error.to_string()))?;
    Ok(config)
}
