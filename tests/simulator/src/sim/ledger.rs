//! Records all entries that members have logged, committed and applied, and checks them at once. The histories of
//! clients are judged by this record.

use super::node::DiskLog;
use super::observed_log::LogNote;
use super::queue::Time;
use crate::checks::answered_in_time::AnsweredInTime;
use crate::checks::committed_never_changes::CommittedNeverChanges;
use crate::checks::election_safety::ElectionSafety;
use crate::checks::ephemeral_with_session::SessionEnd;
use crate::checks::exactly_once::Execution;
use crate::checks::lock_exclusive::RevokedHold;
use crate::checks::log_matching::LogMatching;
use crate::checks::log_time::EntryTime;
use crate::checks::revision_monotone::RevisionMonotone;
use crate::checks::session_not_early::Expiry;
use crate::checks::state_agreement::StateAgreement;
use crate::checks::{Checked, Violation};
use crate::pool_record::TimedPoolEvent;
use bytes::Bytes;
use oarlock_node::core::log_format::{decode_batch, encode_batch};
use oarlock_state::AppliedEntry;
use oarlock_types::event::Cause;
use oarlock_types::lock::{LockClaim, LockEvent, LockLoss};
use oarlock_types::{EntryBody, Event, LogEntry, SessionChange};
use std::collections::BTreeMap;

/// Log of one member, as reported by [`ObservedLog`](super::observed_log::ObservedLog).
#[derive(Debug, Default)]
struct MemberLog {
    entries: BTreeMap<u64, (u64, u64)>,
    base: (u64, u64),
    /// Current term, and the member that got the vote in it; zero for none.
    vote: (u64, u64),
    commit: u64,
}

/// Record of the entries and events of a run.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Leaders and votes by term.
    pub elections: ElectionSafety,
    /// Requests that running members have not answered yet.
    pub answers: AnsweredInTime,
    matching: LogMatching,
    committed: CommittedNeverChanges,
    agreement: StateAgreement,
    revisions: RevisionMonotone,
    shadows: BTreeMap<u64, MemberLog>,
    last_applied: u64,
    /// Committed proposals with their outcomes, in the order of the log.
    pub executions: Vec<Execution>,
    /// Events of the committed log, in order.
    pub events: Vec<Event>,
    /// Events of the shard pool, with their true times.
    pub pool_events: Vec<TimedPoolEvent>,
    /// Expiries of sessions.
    pub expiries: Vec<Expiry>,
    /// Ends of sessions.
    pub ends: Vec<SessionEnd>,
    /// Timestamps of the entries.
    pub stamps: Vec<EntryTime>,
    /// Holds that were revoked or lost.
    pub taken: Vec<RevokedHold>,
    /// Current holders: lock and claim, with the token.
    pub holders: BTreeMap<(Bytes, LockClaim), u64>,
    /// Configurations of the members, with the indices of their entries.
    pub configurations: Vec<(u64, Bytes)>,
    /// Revision after the last entry.
    pub revision: u64,
}

impl Ledger {
    /// Records a change of a member's log, and checks it.
    pub fn log_note(&mut self, node: u64, note: LogNote) -> Checked {
        let shadow = self.shadows.entry(node).or_default();
        match note {
            LogNote::Appended { index, term, hash } => {
                let known = shadow.entries.get(&index).copied();
                if known != Some((term, hash)) {
                    self.committed.cut(node, index, shadow.commit)?;
                    shadow.entries.split_off(&index);
                }
                let before = match shadow.entries.get(&(index - 1)) {
                    Some((term, _)) => *term,
                    None => shadow.base.1,
                };
                shadow.entries.insert(index, (term, hash));
                self.matching.appended(node, index, term, before, hash)
            }
            LogNote::HardState { term, vote, commit } => {
                let from = shadow.commit + 1;
                shadow.commit = shadow.commit.max(commit);
                shadow.vote = (term, vote);
                self.elections.votes(node, term, vote)?;
                self.note_committed(node, from, commit)
            }
            LogNote::Reset { index, term } => {
                let vote = shadow.vote;
                *shadow = MemberLog { base: (index, term), vote, commit: index, ..MemberLog::default() };
                Ok(())
            }
        }
    }

    fn note_committed(&mut self, node: u64, from: u64, to: u64) -> Checked {
        let shadow = &self.shadows[&node];
        for (index, (term, hash)) in shadow.entries.range(from..=to.max(from)) {
            if *index <= to {
                self.committed.committed(node, *index, *term, *hash)?;
            }
        }
        Ok(())
    }

    /// Checks the log on the disk of a member that starts. The log is durable now, even if the sync of a write had
    /// failed or was missing.
    ///
    /// # Errors
    /// If an entry or a vote is missing that was durable before.
    pub fn restarted(&mut self, node: u64, log: &DiskLog) -> Checked {
        let lost = self.lost(node, log);
        let shadow = self.shadows.entry(node).or_default();
        (shadow.base, shadow.vote) = (log.base, log.vote);
        shadow.entries = log.entries.iter().map(|(index, term, hash)| (*index, (*term, *hash))).collect();
        if let Some(what) = lost {
            return Err(Violation::new("log_survives", format!("member {node} starts: {what}")));
        }
        let (term, vote) = log.vote;
        self.elections.votes(node, term, vote)
    }

    /// Forgets the log of a member whose disk is lost.
    pub fn forget(&mut self, node: u64) {
        self.shadows.remove(&node);
    }

    /// Describes an entry that a member had written and that is missing on its disk, if there is one.
    pub fn lost(&self, node: u64, log: &DiskLog) -> Option<String> {
        let shadow = self.shadows.get(&node)?;
        let ((term, vote), (found_term, found_vote)) = (shadow.vote, log.vote);
        if found_term < term || (found_term == term && vote != 0 && found_vote != vote) {
            return Some(format!("in term {term} it voted for {vote}, and the disk holds {:?}", log.vote));
        }
        let found: BTreeMap<u64, (u64, u64)> =
            log.entries.iter().map(|(i, term, hash)| (*i, (*term, *hash))).collect();
        let replaced_by = |index: u64, (term, hash): (u64, u64)| {
            index > shadow.commit && log.written.contains(&LogNote::Appended { index, term, hash })
        };
        for (index, entry) in shadow.entries.range(log.base.0 + 1..) {
            match found.get(index) {
                Some(other) if other == entry => {}
                // A later leader has replaced this entry and all after it by others, which were written but never
                // acknowledged. The term of the other entry may be lower, because only the leader's term counts.
                Some(other) if replaced_by(*index, *other) => return None,
                other => {
                    return Some(format!(
                        "entry {index} {entry:?} was appended, and the disk holds {other:?}"
                    ));
                }
            }
        }
        None
    }

    /// Records an entry that a member has applied now, and checks it. For `proposed`, see [`EntryTime`]. `digest` is
    /// `None` if the member's state is known to be wrong.
    pub fn applied(
        &mut self,
        node: u64,
        (now, proposed): (Time, Option<Time>),
        entry: &LogEntry,
        applied: &AppliedEntry,
        digest: Option<u128>,
    ) -> Checked {
        let index = entry.index.get();
        is_read_back(node, entry)?;
        digest.map_or(Ok(()), |digest| self.agreement.applied(node, index, digest))?;
        self.revisions.seen(node, index, applied.revision.get())?;
        if index <= self.last_applied {
            return Ok(());
        }
        if self.last_applied > 0 && index != self.last_applied + 1 {
            let what =
                format!("member {node} applied {index} first, and {} was the last before", self.last_applied);
            return Err(Violation::new("state_agreement", what));
        }
        self.last_applied = index;
        self.revision = applied.revision.get();
        self.keep(now, proposed, entry, applied);
        Ok(())
    }

    fn keep(&mut self, now: Time, proposed: Option<Time>, entry: &LogEntry, applied: &AppliedEntry) {
        if let EntryBody::Proposals { proposals, stamp } = &entry.body {
            let log_ms = self.stamps.last().map_or(0, |last| last.log_ms).max(stamp.log_ms);
            let dated_ms =
                applied.events.first().map(|event| event.stamp_ms).filter(|dated_ms| *dated_ms > 0);
            let wall_ms = dated_ms.unwrap_or(log_ms);
            self.stamps.push(EntryTime { revision: self.revision, log_ms, wall_ms, proposed });
            for (proposal, (_, outcome)) in proposals.iter().zip(&applied.outcomes) {
                let (index, proposal, outcome) = (entry.index.get(), proposal.clone(), outcome.clone());
                self.executions.push(Execution { index, proposal, outcome });
            }
        }
        if let EntryBody::Membership(change) = &entry.body {
            self.configurations.push((entry.index.get(), change.conf_state.clone()));
        }
        for event in &applied.events {
            self.keep_holder(now, event);
        }
        self.events.extend(applied.events.iter().cloned());
        for change in &applied.sessions {
            let SessionChange::Ended { session, cause } = change else { continue };
            let (session, cause) = (session.get(), *cause);
            self.ends.push(SessionEnd { session, revision: applied.revision.get(), cause });
            if cause == Cause::Expired {
                self.expiries.push(Expiry { session, decided: now });
            }
        }
    }

    fn keep_holder(&mut self, now: Time, event: &Event) {
        let Some(what) = event.lock() else { return };
        let name = event.key.clone();
        match what {
            LockEvent::Granted { claim, .. } => {
                self.holders.insert((name, *claim), event.revision.get());
            }
            LockEvent::Changed { claim, token, .. } => {
                self.holders.insert((name, *claim), token.get());
            }
            LockEvent::Lost { claim, token, loss, .. } => {
                self.holders.remove(&(name.clone(), *claim));
                if matches!(loss, LockLoss::Revoked | LockLoss::Preempted) {
                    let (claim, token) = (*claim, token.get());
                    self.taken.push(RevokedHold { name, claim, token, decided: now });
                }
            }
            _ => {}
        }
    }

    /// Returns the index of the last entry that any member has applied.
    pub fn last_applied(&self) -> u64 {
        self.last_applied
    }
}

/// Checks that a leader applies its own proposal in the form in which other members read it from the log.
fn is_read_back(node: u64, entry: &LogEntry) -> Checked {
    let EntryBody::Proposals { stamp, proposals } = &entry.body else { return Ok(()) };
    let read = decode_batch(encode_batch(*stamp, proposals));
    if matches!(&read, Ok((stamp, same)) if (stamp, same) == (stamp, proposals)) {
        return Ok(());
    }
    let what = format!("member {node} applied {entry:?}, and others read {read:?}");
    Err(Violation::new("state_agreement", what))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: u64 = 3;

    fn appended(index: u64, term: u64) -> LogNote {
        LogNote::Appended { index, term, hash: 100 * term + index }
    }

    /// Returns a member's log with three durable entries, of which the last has term 4 and one is committed.
    fn ledger() -> Ledger {
        let mut ledger = Ledger::default();
        let hard_state = LogNote::HardState { term: 4, vote: 0, commit: 1 };
        for note in [appended(1, 1), appended(2, 3), appended(3, 4), hard_state] {
            ledger.log_note(NODE, note).unwrap();
        }
        ledger
    }

    /// Returns what is reported as missing if the last process made these writes, and the disk has entries of these
    /// terms.
    fn lost(terms: &[u64], written: Vec<LogNote>) -> Option<String> {
        let entries = (1..).zip(terms).map(|(index, term)| (index, *term, 100 * term + index)).collect();
        ledger().lost(NODE, &DiskLog { base: (0, 0), entries, vote: (5, 0), torn: false, written })
    }

    #[test]
    fn an_entry_may_be_replaced_by_one_of_a_lower_term_that_was_written_since() {
        assert_eq!(lost(&[1, 3, 4], vec![]), None);
        assert_eq!(lost(&[1, 3, 3], vec![appended(3, 3)]), None);
        assert_eq!(lost(&[1, 2], vec![appended(2, 2)]), None);
    }

    #[test]
    fn an_entry_that_went_or_that_an_old_one_took_the_place_of_is_missed() {
        assert!(lost(&[1, 3], vec![]).is_some());
        assert!(lost(&[1, 3, 3], vec![]).is_some());
        assert!(lost(&[1, 3, 5], vec![appended(3, 3)]).is_some());
    }

    #[test]
    fn a_committed_entry_is_never_replaced() {
        assert!(lost(&[2, 3, 4], vec![appended(1, 2)]).is_some());
    }
}
