//! Conversion of committed entries from Raft's format into that of the state machine.

use super::{Replica, ReplicaStartError, conf};
use crate::core::log_format::{FormatError, MembershipProposal, decode_batch, decode_membership};
use crate::storage::{LogStore, StorageError, StorageResult};
use bytes::Bytes;
use oarlock_types::command::MembershipChange;
use oarlock_types::{EntryBody, Index, LogEntry, Term};
use prost_raft::Message as _;
use raft::eraftpb::{self, ConfChange, ConfChangeTransition, ConfChangeType, ConfChangeV2, EntryType};
use raft_proto::ConfChangeI as _;
use slog::{info, warn};

/// Number of entries before the first configuration change.
pub(super) fn count_before_conf_change(entries: &[eraftpb::Entry]) -> usize {
    let is_normal = |entry: &eraftpb::Entry| entry.entry_type == EntryType::EntryNormal as i32;
    entries.iter().take_while(|entry| is_normal(entry)).count()
}

/// Bytes of the log that a replay reads at once.
const REPLAY_BYTES: u64 = 4 << 20;

/// Reads all entries after `applied`, committed or not, for a member that continues without the others after the loss
/// of a majority. No member is left that could have committed different ones. `take` converts each entry with
/// [`decode_entry`].
///
/// # Errors
/// The log does not continue the state, or cannot be read, or `take` failed.
pub fn replay(
    log: &dyn LogStore,
    applied: Index,
    take: &mut dyn FnMut(eraftpb::Entry) -> StorageResult<()>,
) -> Result<(), ReplicaStartError> {
    let (mut next, first, end) = (applied.get() + 1, log.first_index(), log.last_index() + 1);
    if next < first {
        return Err(ReplicaStartError::Gap { applied: applied.get(), first });
    }
    while next < end {
        for entry in log.entries(next, end, REPLAY_BYTES)? {
            next = entry.index + 1;
            take(entry)?;
        }
    }
    Ok(())
}

/// Converts an entry without a replica. `conf_state` is the configuration before the entry. The result is the same as
/// on the members, also for configuration changes, which the state's digest includes.
///
/// # Errors
/// This program cannot read the entry.
pub fn decode_entry(entry: eraftpb::Entry, conf_state: &Bytes) -> StorageResult<LogEntry> {
    let (index, term) = (entry.index, entry.term);
    let body = match conf_change_in(&entry)? {
        None => proposals(index, entry.data)?,
        Some((change, membership)) => match conf::after_change(conf_state, &change) {
            Ok(after) => after.map_or(EntryBody::Empty, |after| membership_body(membership, after)),
            Err(error) => return Err(StorageError::Unreadable { index, what: error.to_string() }),
        },
    };
    Ok(LogEntry { index: Index(index), term: Term(term), body })
}

/// Decodes the configuration change in an entry; `None` for a normal entry.
fn conf_change_in(entry: &eraftpb::Entry) -> StorageResult<Option<(ConfChangeV2, MembershipProposal)>> {
    let unreadable = |what: String| StorageError::Unreadable { index: entry.index, what };
    let undecodable = |error: prost_raft::DecodeError| unreadable(error.to_string());
    // The raft crate panics when it reads an unknown value of an enumeration.
    let check_known = |is_known: bool| {
        if is_known { Ok(()) } else { Err(unreadable("it changes the members in an unknown way".to_owned())) }
    };
    // The type decides: a configuration change without data is not an empty entry.
    let mut change = match EntryType::from_i32(entry.entry_type) {
        Some(EntryType::EntryNormal) => return Ok(None),
        Some(EntryType::EntryConfChange) => {
            let single = ConfChange::decode(entry.data.as_slice()).map_err(undecodable)?;
            check_known(ConfChangeType::is_valid(single.change_type))?;
            single.into_v2()
        }
        Some(EntryType::EntryConfChangeV2) => {
            ConfChangeV2::decode(entry.data.as_slice()).map_err(undecodable)?
        }
        None => return Err(unreadable(format!("its kind is {}", entry.entry_type))),
    };
    check_known(ConfChangeTransition::is_valid(change.transition))?;
    check_known(change.changes.iter().all(|single| ConfChangeType::is_valid(single.change_type)))?;
    let membership = membership_in(change.take_context()).map_err(|error| unreadable(error.to_string()))?;
    Ok(Some((change, membership)))
}

fn membership_body(membership: MembershipProposal, conf_state: Bytes) -> EntryBody {
    let MembershipProposal { put, remove, id, invited } = membership;
    EntryBody::Membership(MembershipChange { conf_state, put, remove, id, invited })
}

/// Decodes the data of a normal entry.
fn proposals(index: u64, data: Vec<u8>) -> StorageResult<EntryBody> {
    if data.is_empty() {
        return Ok(EntryBody::Empty);
    }
    let read = decode_batch(data.into());
    let (stamp, proposals) =
        read.map_err(|error| StorageError::Unreadable { index, what: error.to_string() })?;
    Ok(EntryBody::Proposals { stamp, proposals })
}

impl Replica {
    /// Converts committed entries, and makes the configuration changes among them effective.
    pub(super) fn hand_out(&mut self, entries: Vec<eraftpb::Entry>) -> StorageResult<Vec<LogEntry>> {
        entries.into_iter().map(|entry| self.hand_out_one(entry)).collect()
    }

    fn hand_out_one(&mut self, entry: eraftpb::Entry) -> StorageResult<LogEntry> {
        let index = entry.index;
        assert_eq!(index, self.handed_out + 1, "entries are handed out in order, each once");
        self.handed_out = index;
        let term = entry.term;
        if let Some(start) = self.timeline_start.as_mut().filter(|start| start.is_old(term)) {
            let entry = decode_entry(entry, &start.old_conf_state)?;
            start.note_old_entry(&entry.body);
            return Ok(entry);
        }
        let body = match conf_change_in(&entry)? {
            Some((change, membership)) => self.reconfigure(index, &change, membership),
            None => match self.proposal_cache.take((index, term)) {
                Some((stamp, proposals)) => EntryBody::Proposals { stamp, proposals },
                None => proposals(index, entry.data)?,
            },
        };
        Ok(LogEntry { index: Index(index), term: Term(term), body })
    }

    fn reconfigure(
        &mut self,
        index: u64,
        change: &ConfChangeV2,
        membership: MembershipProposal,
    ) -> EntryBody {
        let was_member = self.is_member();
        let conf_state = match self.raw.apply_conf_change(change) {
            Ok(conf_state) => conf_state,
            // The result depends only on the current configuration, so it is the same on every replica. A second
            // request to leave a joint configuration fails here.
            Err(error) => {
                warn!(self.logger, "configuration stays as it is"; "index" => index, "reason" => %error);
                return EntryBody::Empty;
            }
        };
        info!(self.logger, "configuration changes"; "index" => index, "configuration" => conf::describe(&conf_state));
        self.forget_removed_members();
        if was_member && !self.is_member() {
            self.removed = true;
            info!(self.logger, "this member was removed from the cluster"; "index" => index);
        }
        membership_body(membership, conf::encode(&conf_state))
    }
}

/// Decodes the membership change in an entry's context. A request to leave a joint configuration has no context and
/// changes no member.
fn membership_in(context: Vec<u8>) -> Result<MembershipProposal, FormatError> {
    if context.is_empty() {
        Ok(MembershipProposal::default())
    } else {
        decode_membership(Bytes::from(context))
    }
}
