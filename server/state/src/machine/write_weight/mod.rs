//! The weight of a write: its cost, memory and reply, estimated before it is proposed.
//!
//! `plan` lists the records that a command touches, `scale` visits them in steps, and `sizes` says what each weighs.
//! `sessions` weighs the ends of sessions ahead. A weight is local to a member, and never decides what an entry does.

mod plan;
mod scale;
pub(super) mod sessions;
pub(super) mod sizes;

use crate::auth;
use crate::machine::Machine;
use crate::read_cost::SEEK_COST;
use crate::session::exactly_once::{self, IdempotencyScope};
use crate::view::View;
use oarlock_types::command::{Command, Proposal, Rejection};
use oarlock_types::ids::SessionId;
use scale::WriteScale;

/// Estimated demands of a write. Of two branches, the heavier one counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteWeight {
    /// Number of records visited, plus KiB touched.
    pub cost: usize,
    /// Peak of memory while the write is applied, beyond copies of the request and the record that is being read.
    pub memory_bytes: usize,
    /// Size of the reply.
    pub reply_bytes: usize,
}

impl WriteWeight {
    /// Returns the rejection of a write whose memory exceeds the allowance.
    pub fn rejection(&self, allowance: usize) -> Rejection {
        Rejection::of_memory(self.memory_bytes, allowance)
    }

    /// Combines each number with that of another weight.
    fn combine(self, other: Self, combine: impl Fn(usize, usize) -> usize) -> Self {
        Self {
            cost: combine(self.cost, other.cost),
            memory_bytes: combine(self.memory_bytes, other.memory_bytes),
            reply_bytes: combine(self.reply_bytes, other.reply_bytes),
        }
    }
}

/// Returns the memory that the end of a session needs for one of its keys, in bytes.
pub(crate) fn attached_key_memory(key: &[u8]) -> usize {
    sizes::attached_key(key).memory_bytes
}

/// An unfinished estimate of a write's weight. It holds no stored values.
#[derive(Debug)]
pub struct WriteWeighing {
    proposal: Proposal,
    /// Progress; `None` before the first step.
    scale: Option<WriteScale>,
}

impl WriteWeighing {
    /// Returns false for a command that touches only a few records, and neither copies nor returns their values.
    pub fn is_needed(command: &Command) -> bool {
        plan::is_needed(command)
    }

    /// Creates an estimate that has not begun.
    pub fn new(proposal: &Proposal) -> Self {
        Self { proposal: proposal.clone(), scale: None }
    }
}

impl Machine {
    /// Continues an estimate until `left`, in records plus KiB, is used up. `None` if there is more to do. The state may
    /// change between two steps. A write weighs nothing if its caller lacks a permission, or if it was executed already.
    pub fn continue_weighing(
        &self,
        view: &dyn View,
        weighing: &mut WriteWeighing,
        left: &mut usize,
    ) -> Option<WriteWeight> {
        let WriteWeighing { proposal, scale } = weighing;
        let caller = &proposal.caller;
        let scope = IdempotencyScope { level: self.level(), owner: auth::owner(&self.auth, caller), caller };

        // Every step looks for the outcome, because an earlier attempt may have been applied since the last one.
        let is_denied = scale.is_none() && self.check_permissions(view, proposal).is_err();
        if is_denied || exactly_once::is_repetition(view, self.log_ms(), scope, proposal) {
            return Some(WriteWeight::default());
        }
        let begin = || WriteScale::new(self, &proposal.command).with_seek_cost(SEEK_COST);
        scale.get_or_insert_with(begin).advance(self, view, left)
    }

    /// Subtracts the cost and memory of a session's end from `room`. If they do not fit, returns false and leaves no
    /// room. Reads no more than the room's cost, however much the session holds.
    pub fn reserve_session_end(&self, view: &dyn View, session: SessionId, room: &mut WriteWeight) -> bool {
        let mut left = room.cost;
        let weight = WriteScale::new(self, &Command::CloseSession { session }).advance(self, view, &mut left);
        let fitting =
            weight.filter(|weight| weight.cost <= room.cost && weight.memory_bytes <= room.memory_bytes);
        *room = fitting.map(|weight| room.combine(weight, usize::saturating_sub)).unwrap_or_default();
        fitting.is_some()
    }

    fn check_permissions(&self, view: &dyn View, proposal: &Proposal) -> Result<(), Rejection> {
        let access = self.access(view, &proposal.caller)?;
        access.check_names(proposal)?;
        access.check_proposal(proposal)
    }

    /// Returns a command's part of [`EntryWeight::walked`](super::weight::EntryWeight::walked), up to `most`. Single
    /// records count only by their size, so that a large batch of small writes is not a heavy entry.
    pub(super) fn walked_by(&self, view: &dyn View, command: &Command, most: usize) -> usize {
        let mut scale = WriteScale::new(self, command);
        let singles = scale.single_records();
        let budget = most.saturating_add(singles);
        let mut left = budget;
        scale.advance(self, view, &mut left);
        (budget - left).saturating_sub(singles)
    }
}
