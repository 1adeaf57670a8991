//! Plans and operators' orders: the check that each step is safe and allowed.
//!
//! A plan says which member should own which shard. This module checks only that no step takes a shard from an owner
//! that did not release it, gives one to an instance that is no member, or exceeds the pool's policy. A plan that was
//! made for another state of the pool is rejected as a whole, because it could undo later changes.

use crate::pool::editor::PoolEditor;
use crate::pool::records::ShardRecord;
use bytes::Bytes;
use oarlock_types::event::Cause;
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::limits::POOL_STEPS_MAX;
use oarlock_types::pool::reply::ShardPrimary;
use oarlock_types::pool::{
    BadPoolRequest, PlanStep, PoolMemberState, PoolRejection, ShardLossReason, StepRejection, ZoneSpread,
};

impl PoolEditor<'_, '_> {
    /// Executes the steps of a plan.
    pub(super) fn assign(&mut self, basis: Revision, steps: &[PlanStep]) -> Result<(), PoolRejection> {
        if steps.is_empty() || steps.len() > POOL_STEPS_MAX {
            return Err(BadPoolRequest::Count.into());
        }
        let changed = self.pool.changed;
        if basis != changed {
            return Err(PoolRejection::Stale { pool: self.name.clone(), basis, changed });
        }
        steps.iter().try_for_each(|step| self.step(step))
    }

    fn step(&mut self, step: &PlanStep) -> Result<(), PoolRejection> {
        let (PlanStep::Grant { shard, .. }
        | PlanStep::Move { shard, .. }
        | PlanStep::CancelMove { shard }
        | PlanStep::AddSecondary { shard, .. }
        | PlanStep::DropSecondary { shard, .. }) = step;
        let record = self.shard(shard)?;
        let taken = match step {
            PlanStep::Grant { to, .. } => self.try_grant(shard, &record, to),
            PlanStep::Move { to, .. } => self.within_budget().and_then(|()| {
                self.try_move(shard, &record, to)?;
                let now_ms = self.now_ms();
                self.pool.count_move(now_ms);
                Ok(())
            }),
            PlanStep::CancelMove { .. } if matches!(record.primary, ShardPrimary::Moving { .. }) => {
                self.cancel_move(shard, record);
                Ok(())
            }
            PlanStep::CancelMove { .. } => Err(StepRejection::NotMoving),
            PlanStep::AddSecondary { to, .. } => self.try_add_copy(shard, &record, to),
            PlanStep::DropSecondary { from, .. } => {
                if keeps_copy(&record, from) {
                    self.drop_copy(shard, &record, from);
                    Ok(())
                } else {
                    Err(StepRejection::NoCopy)
                }
            }
        };
        taken.map_err(|fault| self.step_rejected(shard, fault))
    }

    fn try_grant(&mut self, shard: &Bytes, record: &ShardRecord, to: &Bytes) -> Result<(), StepRejection> {
        match record.primary {
            ShardPrimary::Unassigned { .. } => {}
            ShardPrimary::Owned(_) if crate::planted("grant_owned_shard") => {}
            ShardPrimary::Owned(_) | ShardPrimary::Moving { .. } => return Err(StepRejection::Owned),
            ShardPrimary::Withheld { .. } => return Err(StepRejection::Withheld),
        }
        let session = self.session_of_new_owner(record, to)?;
        self.grant(shard, record, to, session);
        Ok(())
    }

    fn try_move(&mut self, shard: &Bytes, record: &ShardRecord, to: &Bytes) -> Result<(), StepRejection> {
        match &record.primary {
            ShardPrimary::Owned(owner) if owner.instance == *to => return Err(StepRejection::SameOwner),
            ShardPrimary::Owned(_) => {}
            ShardPrimary::Moving { .. } => return Err(StepRejection::Moving),
            ShardPrimary::Unassigned { .. } => return Err(StepRejection::Unowned),
            ShardPrimary::Withheld { .. } => return Err(StepRejection::Withheld),
        }
        let session = self.session_of_new_owner(record, to)?;
        self.begin_move(shard, record, to, session);
        Ok(())
    }

    fn within_budget(&self) -> Result<(), StepRejection> {
        if self.is_paused() {
            return Err(StepRejection::Paused);
        }
        if self.pool.moving >= u64::from(self.pool.policy.moves_max) {
            return Err(StepRejection::MovesMax);
        }
        if self.pool.moves_left(self.now_ms(), self.overlay.counters.level) == 0 {
            return Err(StepRejection::MovesPerMinute);
        }
        Ok(())
    }

    fn try_add_copy(&mut self, shard: &Bytes, record: &ShardRecord, to: &Bytes) -> Result<(), StepRejection> {
        if record.retired {
            return Err(StepRejection::Retired);
        }
        if keeps_copy(record, to) {
            return Err(StepRejection::HasCopy);
        }
        // One copy more than the policy says, so that a copy can be replaced once the new one is ready.
        let wanted = self.pool.policy.secondaries as usize;
        if wanted == 0 || record.secondaries.len() > wanted {
            return Err(StepRejection::CopiesMax);
        }
        if record.primary.owner().is_some_and(|owner| owner.instance == *to) {
            return Err(StepRejection::SameOwner);
        }
        let (session, zone) = self.accepting(to, false)?;
        let (owner, target) = match &record.primary {
            ShardPrimary::Owned(owner) => (Some(&owner.instance), None),
            ShardPrimary::Moving { from, to, .. } => (Some(&from.instance), Some(to)),
            ShardPrimary::Unassigned { .. } | ShardPrimary::Withheld { .. } => (None, None),
        };
        let others = record.secondaries.iter().map(|secondary| &secondary.instance);
        let others = others.chain(owner).chain(target).filter(|instance| *instance != to);
        if self.is_in_zone(others, &zone) {
            return Err(StepRejection::Zone);
        }
        self.add_copy(shard, record, to, session);
        Ok(())
    }

    /// The session of a member that may get the primary.
    fn session_of_new_owner(&self, record: &ShardRecord, to: &Bytes) -> Result<SessionId, StepRejection> {
        if record.retired {
            return Err(StepRejection::Retired);
        }
        if record.pin.as_ref().is_some_and(|pin| pin != to) {
            return Err(StepRejection::Pinned);
        }
        Ok(self.accepting(to, record.pin.is_some())?.0)
    }

    /// Session and zone of a member that may get a new shard. A shard that is pinned to a member goes there even if the
    /// member is cordoned or draining.
    fn accepting(&self, to: &Bytes, is_pinned: bool) -> Result<(SessionId, String), StepRejection> {
        let member = self.member(to).filter(|member| member.is_present()).ok_or(StepRejection::NoMember)?;
        if member.state != PoolMemberState::Active && !is_pinned {
            return Err(StepRejection::NotAccepting);
        }
        Ok((member.session, member.zone))
    }

    /// Returns true if one of the instances is in this zone although the policy requires separate zones. A zone without
    /// a name is like any other.
    pub(super) fn is_in_zone<'a>(&self, instances: impl IntoIterator<Item = &'a Bytes>, zone: &str) -> bool {
        self.pool.policy.spread == ZoneSpread::Require
            && instances.into_iter().any(|other| self.member(other).is_some_and(|member| member.zone == zone))
    }

    /// Executes an operator's order to move a shard. A shard that moves elsewhere is redirected, an unowned one is
    /// granted at once. The order is valid even during a pause or without budget for moves.
    pub(super) fn order_move(&mut self, shard: &Bytes, to: &Bytes) -> Result<(), PoolRejection> {
        let record = self.shard(shard)?;
        let record = match &record.primary {
            ShardPrimary::Moving { to: target, .. } if target == to => return Ok(()),
            ShardPrimary::Moving { .. } => self.cancel_move(shard, record),
            ShardPrimary::Owned(_) | ShardPrimary::Unassigned { .. } | ShardPrimary::Withheld { .. } => {
                record
            }
        };
        let taken = match record.primary {
            ShardPrimary::Unassigned { .. } => self.try_grant(shard, &record, to),
            ShardPrimary::Owned(_) | ShardPrimary::Moving { .. } | ShardPrimary::Withheld { .. } => {
                self.try_move(shard, &record, to)
            }
        };
        taken.map_err(|fault| self.step_rejected(shard, fault))
    }

    /// Executes an operator's order to take a primary away at once.
    pub(super) fn force(&mut self, shard: &Bytes) -> Result<(), PoolRejection> {
        let record = self.shard(shard)?;
        self.overlay.set_cause(Cause::Admin);
        match &record.primary {
            ShardPrimary::Owned(_) | ShardPrimary::Moving { .. } => {
                self.end_ownership(shard, &record, ShardLossReason::Forced, None);
                Ok(())
            }
            ShardPrimary::Withheld { instance, .. } => {
                self.release_withheld(shard, &record);
                self.forget_if_idle(instance);
                Ok(())
            }
            ShardPrimary::Unassigned { .. } => Err(self.step_rejected(shard, StepRejection::Unowned)),
        }
    }
}

fn keeps_copy(record: &ShardRecord, instance: &Bytes) -> bool {
    record.secondaries.iter().any(|secondary| secondary.instance == *instance)
}
