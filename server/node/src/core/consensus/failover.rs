//! Start of a new timeline: the members of one site continue the log without the other sites.
//!
//! A member takes a [`FailoverOrder`] by a restart. It cuts its log behind the last entry that it knows to be
//! committed, and takes the voters from the order. The members then elect a leader as usual, so the one that knows most
//! wins. The terms of the new timeline are higher than all old ones, so the term of an entry shows its timeline.
//!
//! **Invariant:** configuration changes of earlier timelines reach the state as they did on every other member, but do
//! not change who votes.

use super::inbound::named_entries;
use super::{Replica, ReplicaOptions, conf};
use crate::storage::{LogStore, StorageResult};
use bytes::Bytes;
use oarlock_types::site::{SiteId, SiteOp, SiteRecord, Timeline};
use oarlock_types::{Command, EntryBody, MemberId};
use raft::eraftpb::{HardState, Message, MessageType};

/// An operator's order that a site continues with a new timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverOrder {
    /// The new timeline.
    pub timeline: Timeline,
    /// The site that leads it.
    pub site: SiteId,
    /// Id that the cluster had before its first failover. All its timelines share it.
    pub origin: u64,
    /// Id of the cluster in the new timeline.
    pub cluster_id: u64,
    /// Members that vote.
    pub voters: Vec<MemberId>,
    /// Other members of the site that stay in the cluster.
    pub learners: Vec<MemberId>,
    /// Length of the pause for locks and sessions, in milliseconds.
    pub pause_ms: u64,
    /// The voter that knew most when the order was given. It campaigns first.
    pub first_candidate: MemberId,
}

impl FailoverOrder {
    /// Returns the order if its timeline has not begun in a state with these sites.
    pub fn pending_for(&self, sites: &SiteRecord) -> Option<Self> {
        (sites.timeline < self.timeline).then(|| self.clone())
    }

    /// Returns whether the member stays in the cluster.
    pub fn includes(&self, node: MemberId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }

    /// The first command of the new timeline.
    pub fn command(&self) -> Command {
        Command::Site(SiteOp::Failover {
            timeline: self.timeline,
            site: self.site,
            cluster_id: self.cluster_id,
            conf_state: self.conf_state(),
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            pause_ms: self.pause_ms,
        })
    }

    pub(super) fn conf_state(&self) -> Bytes {
        conf::initial(&self.voters, &self.learners)
    }

    fn first_term(&self) -> u64 {
        self.timeline.0 << 32
    }
}

/// State of a replica that has started with an order.
#[derive(Debug)]
pub(super) struct TimelineStart {
    first_term: u64,
    /// Configuration that the earlier timelines had at the last entry that was handed out.
    pub(super) old_conf_state: Bytes,
    /// Term of the last leader whose log lacks an entry that this member knows to be committed.
    conflict_term: Option<u64>,
}

impl TimelineStart {
    pub(super) fn of(options: &ReplicaOptions) -> Option<Self> {
        let first_term = options.failover.as_ref()?.first_term();
        Some(Self { first_term, old_conf_state: options.conf_state.clone(), conflict_term: None })
    }

    /// Returns whether entries of this term belong to an earlier timeline.
    pub(super) fn is_old(&self, term: u64) -> bool {
        term < self.first_term
    }

    /// Follows the configuration through an entry of an earlier timeline. An earlier failover has changed it, too.
    pub(super) fn note_old_entry(&mut self, body: &EntryBody) {
        let proposals = match body {
            EntryBody::Empty => return,
            EntryBody::Membership(change) => return self.old_conf_state = change.conf_state.clone(),
            EntryBody::Proposals { proposals, .. } => proposals,
        };
        for proposal in proposals {
            if let Command::Site(SiteOp::Failover { conf_state, .. }) = &proposal.command {
                self.old_conf_state = conf_state.clone();
            }
        }
    }
}

/// Removes the entries that are not known to be committed, and enters the first term of the new timeline. Does nothing
/// if an earlier start has done so. An entry that is only in the log may be from a leader that was replaced.
pub(super) fn cut_log(log: &mut dyn LogStore, order: &FailoverOrder, applied: u64) -> StorageResult<()> {
    let stored = log.hard_state();
    if stored.term >= order.first_term() {
        return Ok(());
    }
    let (base, base_term) = log.base();
    let commit = stored.commit.max(applied).max(base).min(log.last_index());
    // Nobody is elected in this term. The vote only decides who campaigns first; see `early_election`.
    let hard_state = HardState { term: order.first_term(), vote: order.first_candidate.get(), commit };
    if commit == log.last_index() || oarlock_state::planted("failover_keeps_all") {
        log.append(&[], Some(&hard_state))?;
    } else if commit == base {
        log.reset(base, base_term, &hard_state)?;
    } else {
        // An entry that is written again replaces everything after it.
        let last_kept = log.entries(commit, commit + 1, u64::MAX)?;
        log.append(&last_kept, Some(&hard_state))?;
    }
    log.sync()
}

impl Replica {
    /// Returns whether this member knows more of an earlier timeline than the current leader has kept. That happens if
    /// it took the order late. It cannot follow this timeline with its data.
    pub fn is_stranded(&self) -> bool {
        self.timeline_start.as_ref().is_some_and(|start| start.conflict_term.is_some() && !self.leads())
    }

    /// Handles a leader's message about entries that this member knows to be committed in an earlier timeline. Returns
    /// false for all other messages. The raft crate would acknowledge all its committed entries, although the leader
    /// may have others in their place.
    pub(super) fn step_before_cut(&mut self, message: &Message) -> bool {
        let Some(start) = &mut self.timeline_start else { return false };
        let (raft, log) = (&self.raw.raft, &self.raw.raft.raft_log);
        if !start.is_old(log.term(log.committed).unwrap_or(0)) {
            start.conflict_term = None;
            return false;
        }
        let Some(first) = named_entries(message).next() else { return false };
        let mut shared = named_entries(message).take_while(|(index, _)| *index <= log.committed);
        let differs = |(index, term): (u64, u64)| {
            !start.is_old(term) || log.term(index).is_ok_and(|own| own != 0 && own != term)
        };
        if message.term < raft.term || first.0 > log.committed {
            return false;
        }
        if shared.any(differs) {
            if start.conflict_term.replace(message.term).is_none() {
                slog::error!(self.logger, "this member knows more of the old timeline than the failover has kept; \
                    `oarlock site return` adds it anew"; "committed" => log.committed);
            }
            return true;
        }
        let last = message.entries.last().map_or(first.0, |entry| entry.index);
        if last >= log.committed {
            start.conflict_term = None;
            return false;
        }
        if message.term == raft.term {
            let mut reply = Message {
                to: message.from,
                from: raft.id,
                term: raft.term,
                index: last,
                ..Message::default()
            };
            reply.set_msg_type(MessageType::MsgAppendResponse);
            self.raw.raft.msgs.push(reply);
        }
        true
    }
}
