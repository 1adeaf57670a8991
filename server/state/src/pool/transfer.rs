//! Changes of the ownership of shards. No other module begins or ends an epoch.

use crate::pool::editor::PoolEditor;
use crate::pool::records::ShardRecord;
use bytes::Bytes;
use oarlock_types::ids::SessionId;
use oarlock_types::pool::reply::{ShardOwner, ShardPrimary, ShardSecondary};
use oarlock_types::pool::{PoolEvent, ShardLossReason};

/// The time for which an expired owner's shard is withheld.
#[derive(Clone, Copy, Debug)]
pub(super) struct WithholdPeriod {
    /// End of the lock-delay. Before this time, no member is granted the shard.
    pub(super) lock_ms: u64,
    /// Time before which the shard is granted only to its former owner; zero for no limit, until an operator forces it
    /// away.
    pub(super) until_ms: u64,
}

impl PoolEditor<'_, '_> {
    /// Grants an unowned primary. The transaction's revision is its epoch. Copies that must not be in the same zone are
    /// dropped: required separation of zones costs copies, never a primary.
    pub(super) fn grant(&mut self, shard: &Bytes, record: &ShardRecord, to: &Bytes, session: SessionId) {
        let zone = self.member(to).map(|member| member.zone).unwrap_or_default();
        let copies = record.secondaries.iter().map(|secondary| &secondary.instance);
        let rivals: Vec<Bytes> =
            copies.filter(|copy| *copy == to || self.is_in_zone([*copy], &zone)).cloned().collect();
        for instance in &rivals {
            self.record_event(PoolEvent::SecondaryDropped {
                shard: shard.clone(),
                instance: instance.clone(),
            });
        }
        let epoch = match record.primary {
            ShardPrimary::Withheld { epoch, .. } if crate::planted("shard_keeps_token") => epoch,
            _ => self.new_epoch(),
        };
        let owner = ShardOwner { instance: to.clone(), session, epoch, granted_ms: self.overlay.wall_ms() };
        let instance = to.clone();
        self.change_shard(shard, record, |record| {
            record.primary = ShardPrimary::Owned(owner);
            record.secondaries.retain(|secondary| !rivals.contains(&secondary.instance));
            (record.lock_ms, record.note_ms) = (0, 0);
        });
        self.record_event(PoolEvent::Granted { shard: shard.clone(), instance, session, epoch });
    }

    /// Grants an owned primary to its owner again. The transaction's revision is its epoch. A move goes on.
    pub(super) fn renew_epoch(&mut self, shard: &Bytes) {
        let Some(old) = self.find_shard(shard) else { return };
        let mut new = old.clone();
        let (ShardPrimary::Owned(owner) | ShardPrimary::Moving { from: owner, .. }) = &mut new.primary else {
            return;
        };
        (owner.epoch, owner.granted_ms) = (self.new_epoch(), self.overlay.wall_ms());
        let ShardOwner { instance, session, epoch, .. } = owner.clone();
        self.set_shard(shard, Some(&old), Some(&new));
        self.record_event(PoolEvent::Granted { shard: shard.clone(), instance, session, epoch });
    }

    /// Ends an epoch. With a delay the primary is withheld. Otherwise it is granted to the target of its move if that
    /// one is ready, or else becomes unassigned, and is removed if the shard is retired.
    pub(super) fn end_ownership(
        &mut self,
        shard: &Bytes,
        record: &ShardRecord,
        loss: ShardLossReason,
        delay: Option<WithholdPeriod>,
    ) {
        let (owner, target) = match &record.primary {
            ShardPrimary::Owned(owner) => (owner.clone(), None),
            ShardPrimary::Moving { from, to, session, draining, .. } => {
                (from.clone(), Some((to.clone(), *session, *draining)))
            }
            ShardPrimary::Unassigned { .. } | ShardPrimary::Withheld { .. } => return,
        };
        let heir = target.as_ref().filter(|(_, _, ready)| *ready && delay.is_none());
        if let (Some((to, _, _)), None) = (&target, heir) {
            self.record_event(PoolEvent::MoveCancelled { shard: shard.clone(), to: to.clone() });
        }
        let loss =
            if loss == ShardLossReason::Released && heir.is_some() { ShardLossReason::Moved } else { loss };
        let withheld_until_ms = match delay {
            None => 0,
            Some(WithholdPeriod { until_ms: 0, .. }) => u64::MAX,
            Some(WithholdPeriod { until_ms, .. }) => until_ms,
        };
        self.record_event(PoolEvent::Lost {
            shard: shard.clone(),
            instance: owner.instance.clone(),
            epoch: owner.epoch,
            loss,
            withheld_until_ms,
        });
        let since_ms = self.overlay.wall_ms();
        let record = self.change_shard(shard, record, |record| match delay {
            None => record.primary = ShardPrimary::Unassigned { since_ms },
            Some(WithholdPeriod { lock_ms, until_ms }) => {
                record.primary =
                    ShardPrimary::Withheld { instance: owner.instance, epoch: owner.epoch, until_ms };
                (record.lock_ms, record.note_ms) = (lock_ms, until_ms);
            }
        });
        match heir {
            Some((to, session, _)) => self.grant(shard, &record, to, *session),
            None => self.remove_if_retired(shard, &record),
        }
    }

    /// Ends the withholding of a primary.
    pub(super) fn release_withheld(&mut self, shard: &Bytes, record: &ShardRecord) {
        self.record_event(PoolEvent::Available { shard: shard.clone() });
        let since_ms = self.overlay.wall_ms();
        let record = self.change_shard(shard, record, |record| {
            record.primary = ShardPrimary::Unassigned { since_ms };
            (record.lock_ms, record.note_ms) = (0, 0);
        });
        self.remove_if_retired(shard, &record);
    }

    fn remove_if_retired(&mut self, shard: &Bytes, record: &ShardRecord) {
        if record.retired && matches!(record.primary, ShardPrimary::Unassigned { .. }) {
            self.remove_shard(shard, record);
        }
    }

    /// Removes a shard without an owner.
    pub(super) fn remove_shard(&mut self, shard: &Bytes, record: &ShardRecord) {
        self.record_event(PoolEvent::ShardRemoved { shard: shard.clone() });
        self.set_shard(shard, Some(record), None);
    }

    /// Begins the move of an owned primary: the target starts to prepare.
    pub(super) fn begin_move(&mut self, shard: &Bytes, record: &ShardRecord, to: &Bytes, session: SessionId) {
        let ShardPrimary::Owned(from) = &record.primary else { return };
        let deadline_ms = self.deadline_ms();
        self.change_shard(shard, record, |record| {
            let from = from.clone();
            record.primary =
                ShardPrimary::Moving { from, to: to.clone(), session, draining: false, deadline_ms };
        });
        let (from, to) = (from.instance.clone(), to.clone());
        self.record_event(PoolEvent::Preparing { shard: shard.clone(), from, to, deadline_ms });
    }

    /// The time from which a phase of a move that begins now is overdue.
    pub(super) fn deadline_ms(&self) -> u64 {
        if crate::planted("handoff_ends_early") {
            return self.now_ms().saturating_add(self.pool.policy.handoff_ms / 2);
        }
        self.now_ms().saturating_add(self.pool.policy.handoff_ms)
    }

    /// Cancels a move, if there is one: the owner keeps the shard. Returns the stored record.
    pub(super) fn cancel_move(&mut self, shard: &Bytes, record: ShardRecord) -> ShardRecord {
        let ShardPrimary::Moving { from, to, .. } = &record.primary else { return record };
        self.record_event(PoolEvent::MoveCancelled { shard: shard.clone(), to: to.clone() });
        let from = from.clone();
        self.change_shard(shard, &record, |record| record.primary = ShardPrimary::Owned(from))
    }

    /// Makes a member keep a copy.
    pub(super) fn add_copy(&mut self, shard: &Bytes, record: &ShardRecord, to: &Bytes, session: SessionId) {
        let epoch = self.new_epoch();
        self.change_shard(shard, record, |record| {
            record.secondaries.push(ShardSecondary { instance: to.clone(), session, epoch, ready: false });
            record.secondaries.sort_by(|left, right| left.instance.cmp(&right.instance));
        });
        self.record_event(PoolEvent::SecondaryAdded {
            shard: shard.clone(),
            instance: to.clone(),
            session,
            epoch,
        });
    }

    /// Makes a member drop its copy.
    pub(super) fn drop_copy(&mut self, shard: &Bytes, record: &ShardRecord, from: &Bytes) {
        self.change_shard(shard, record, |record| {
            record.secondaries.retain(|secondary| secondary.instance != *from);
        });
        self.record_event(PoolEvent::SecondaryDropped { shard: shard.clone(), instance: from.clone() });
    }
}
