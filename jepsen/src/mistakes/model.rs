//! The true cluster as its operator means it: which steps are possible, and which members must work afterwards.

use super::script::{ClusterSetup, MEMBERS_MAX, OperatorStep, StepKind};
use super::violation::{SequenceViolation, StatedLimit, ViolationKind};

/// Relation of a name to the true cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ModelMemberState {
    #[default]
    Unused,
    /// Added, but never started.
    Announced,
    Running,
    Down,
    /// Removed, or abandoned by a recovery. Its directory still exists.
    Retired,
    /// Left behind by a failover.
    Stranded,
}

/// Expected state of a member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ModelMember {
    pub(super) state: ModelMemberState,
    /// True at the following site.
    pub(super) follows: bool,
    /// True with the previous release.
    pub(super) is_old: bool,
    /// True if its directory of before the last restore can be forced.
    has_former_data: bool,
}

/// The slip that is not repaired yet.
#[derive(Clone, Debug)]
pub(super) struct OpenSlip {
    pub(super) step: OperatorStep,
    /// Members of which copies run.
    pub(super) copied: Vec<usize>,
    /// Members that were down or isolated at the slip.
    unaware: Vec<usize>,
    copy_may_count_as_move: bool,
}

impl OpenSlip {
    /// Returns whether the member was forced while it could not find the others.
    pub(super) fn has_split(&self) -> bool {
        match self.step.kind {
            StepKind::ForceFlag => self.unaware.contains(&self.step.member),
            kind => kind == StepKind::ForceInOutage,
        }
    }
}

/// Expected state of the cluster. It follows from the script alone.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterModel {
    pub(super) members: [ModelMember; MEMBERS_MAX],
    pub(super) isolated: Option<usize>,
    pub(super) slip: Option<OpenSlip>,
    has_backup: bool,
    began_with_two_sites: bool,
    has_dropped_flags: bool,
    /// The member that knows of the last recovery, at an address that all abandoned members call.
    witness: Option<usize>,
}

impl ClusterModel {
    pub(super) fn new(setup: ClusterSetup) -> Self {
        let mut model = Self { began_with_two_sites: setup.has_second_site, ..Self::default() };
        let count = setup.voters + usize::from(setup.has_second_site);
        for (number, member) in model.members.iter_mut().enumerate().take(count) {
            member.state = ModelMemberState::Running;
            member.follows = number >= setup.voters;
            member.is_old = number < setup.old_members;
        }
        model
    }

    pub(super) fn in_state(&self, states: &[ModelMemberState]) -> Vec<usize> {
        (0..MEMBERS_MAX).filter(|&member| states.contains(&self.members[member].state)).collect()
    }

    /// Returns the members that have joined, running or not.
    pub(super) fn joined(&self) -> Vec<usize> {
        self.in_state(&[ModelMemberState::Running, ModelMemberState::Down])
    }

    pub(super) fn abandoned(&self) -> Vec<usize> {
        self.in_state(&[ModelMemberState::Retired, ModelMemberState::Stranded])
    }

    pub(super) fn voters(&self) -> Vec<usize> {
        self.joined().into_iter().filter(|&member| !self.members[member].follows).collect()
    }

    fn following_site(&self) -> Vec<usize> {
        self.joined().into_iter().filter(|&member| self.members[member].follows).collect()
    }

    pub(super) fn slip_kind(&self) -> Option<StepKind> {
        self.slip.as_ref().map(|slip| slip.step.kind)
    }

    pub(super) fn victim(&self) -> Option<usize> {
        let step = self.slip.as_ref()?.step;
        step.kind.has_victim().then_some(step.member)
    }

    /// Returns the running members that no slip has touched.
    pub(super) fn intact(&self) -> Vec<usize> {
        self.in_state(&[ModelMemberState::Running])
            .into_iter()
            .filter(|&member| self.victim() != Some(member))
            .collect()
    }

    /// Returns the intact members that are connected.
    pub(super) fn healthy(&self) -> Vec<usize> {
        self.intact().into_iter().filter(|&member| self.isolated != Some(member)).collect()
    }

    pub(super) fn healthy_voters(&self) -> Vec<usize> {
        self.healthy().into_iter().filter(|&member| !self.members[member].follows).collect()
    }

    pub(super) fn has_majority(&self) -> bool {
        2 * self.healthy_voters().len() > self.voters().len()
    }

    /// Returns whether the abandoned members can reach one that knows of the last recovery.
    pub(super) fn has_witness(&self) -> bool {
        self.witness.is_some_and(|witness| self.healthy().contains(&witness))
    }

    /// Returns whether a recovery may skip timelines, of which older data does not know.
    pub(super) fn may_skip_timelines(&self) -> bool {
        self.began_with_two_sites
    }

    /// Returns the state after a step, or `None` if the step is impossible or would be a second mistake.
    pub(super) fn after(&self, step: OperatorStep) -> Option<Self> {
        if !self.allows_kind(step.kind) || !self.allows_member(step) {
            return None;
        }

        let mut next = self.clone();
        next.apply(step);
        if step.kind.is_slip() {
            next.open_slip(step);
        }
        next.note_absent_originals(step);

        // Failures may take the majority away, but not together with a damaged member.
        let needs_majority = next.victim().is_some() || step.kind == StepKind::Remove;
        (next.has_majority() || !needs_majority).then_some(next)
    }

    fn allows_kind(&self, kind: StepKind) -> bool {
        use StepKind::*;
        let needs_majority = !matches!(kind, Start | Heal | Restart | RestartAll | Force | Restore);
        let is_second_slip = kind.is_slip() && self.slip.is_some();
        let slip_is_elsewhere = matches!(self.slip_kind(), None | Some(Twin | Copy | CopyOthers | Rehearse));
        if (needs_majority && !self.has_majority())
            || is_second_slip
            || (kind.is_recovery() && !slip_is_elsewhere)
        {
            return false;
        }

        match kind {
            Restore | Rehearse => self.has_backup,
            Force | ForceTemplate => self.voters().len() > 1,
            ForceInOutage => self.isolated.is_none(),
            Failover => {
                let site = self.following_site();
                let is_ready = !site.is_empty() && site.iter().all(|member| self.healthy().contains(member));
                is_ready && self.in_state(&[ModelMemberState::Announced]).is_empty()
            }
            Return => slip_is_elsewhere && !self.in_state(&[ModelMemberState::Stranded]).is_empty(),
            Isolate => self.isolated.is_none() && self.joined().len() > 1,
            Heal => self.isolated.is_some(),
            DropFlags => !self.has_dropped_flags,
            Revive => !self.abandoned().is_empty(),
            Repair => self.slip.is_some() && self.isolated.is_none(),
            _ => true,
        }
    }

    fn allows_member(&self, OperatorStep { kind, member }: OperatorStep) -> bool {
        use StepKind::*;
        let ModelMember { state, follows, is_old, has_former_data } = self.members[member];
        let is_intact = self.intact().contains(&member);
        let is_healthy_voter = self.healthy_voters().contains(&member);
        let other_healthy_voters = self.healthy_voters().len() - usize::from(is_healthy_voter);
        let may_leave = (is_intact || state == ModelMemberState::Down)
            && (follows || 2 * other_healthy_voters >= self.voters().len());

        match kind {
            Restart | Isolate | ForceFlag | Empty | Revert => state == ModelMemberState::Running,
            Kill => is_intact,
            Start if state == ModelMemberState::Announced => self.has_majority(),
            Start => state == ModelMemberState::Down,
            Add | Announce => matches!(state, ModelMemberState::Unused | ModelMemberState::Retired),
            Remove => may_leave && !follows,
            Replace => may_leave && self.isolated != Some(member),
            Move | Twin | Flip => self.healthy().contains(&member),
            Lead | ForceInOutage => is_healthy_voter && other_healthy_voters > 0,
            CopyOthers => is_healthy_voter && 2 * other_healthy_voters > self.voters().len(),
            Upgrade => is_intact && is_old,
            // A member that has missed changes of the membership may take itself for the only voter.
            Force | ForceTemplate => is_healthy_voter,
            ForceFormer => has_former_data,
            _ => true,
        }
    }

    fn apply(&mut self, OperatorStep { kind, member }: OperatorStep) {
        use StepKind::*;
        if matches!(kind, Remove | Replace | Move) || kind.has_victim() {
            self.witness.take_if(|witness| *witness == member);
        }

        match kind {
            Kill => self.members[member].state = ModelMemberState::Down,
            Start => self.members[member].state = ModelMemberState::Running,
            Add => {
                self.members[member] =
                    ModelMember { state: ModelMemberState::Running, ..ModelMember::default() }
            }
            Announce => {
                self.members[member] =
                    ModelMember { state: ModelMemberState::Announced, ..ModelMember::default() }
            }
            Remove => {
                self.members[member].state = ModelMemberState::Retired;
                self.isolated.take_if(|isolated| *isolated == member);
            }
            Replace | Upgrade => self.run_new_release(member),
            Save => self.has_backup = true,
            Restore => self.restore(),
            Force | ForceTemplate => self.recover(&[member], ModelMemberState::Retired),
            ForceFormer => {
                self.recover(&[member], ModelMemberState::Retired);
                self.members[member].has_former_data = false;
                self.witness = None;
            }
            Failover => self.recover(&self.following_site(), ModelMemberState::Stranded),
            Return => {
                for member in self.in_state(&[ModelMemberState::Stranded]) {
                    self.run_new_release(member);
                    self.members[member].follows = true;
                }
            }
            Isolate => self.isolated = Some(member),
            Heal => self.isolated = None,
            DropFlags => self.has_dropped_flags = true,
            Repair => {
                if let Some(victim) = self.victim() {
                    self.run_new_release(victim);
                }
                self.slip = None;
            }
            _ => {}
        }
    }

    fn run_new_release(&mut self, member: usize) {
        self.members[member].state = ModelMemberState::Running;
        self.members[member].is_old = false;
    }

    fn restore(&mut self) {
        let voters = self.voters();
        let healthy = self.healthy_voters();
        for (number, member) in self.members.iter_mut().enumerate() {
            member.has_former_data = voters.len() > 1 && healthy.contains(&number);
        }

        self.recover(&voters, ModelMemberState::Retired);
        voters.into_iter().for_each(|member| self.run_new_release(member));
        self.witness = None;
        self.has_dropped_flags = false;
    }

    /// Makes the survivors the voters of the true cluster, and gives the other members the state `others`.
    fn recover(&mut self, survivors: &[usize], others: ModelMemberState) {
        self.witness = self.abandoned().is_empty().then_some(survivors[0]);
        self.isolated = None;
        for (number, member) in self.members.iter_mut().enumerate() {
            member.follows = false;
            member.state = match member.state {
                _ if survivors.contains(&number) => ModelMemberState::Running,
                ModelMemberState::Unused | ModelMemberState::Announced => ModelMemberState::Unused,
                ModelMemberState::Retired | ModelMemberState::Stranded => ModelMemberState::Retired,
                ModelMemberState::Running | ModelMemberState::Down => others,
            };
        }
    }

    fn open_slip(&mut self, step: OperatorStep) {
        let copied = match step.kind {
            StepKind::Twin => vec![step.member],
            StepKind::Copy => self.healthy_voters(),
            StepKind::CopyOthers => {
                self.healthy_voters().into_iter().filter(|&voter| voter != step.member).collect()
            }
            _ => Vec::new(),
        };
        let mut unaware = self.in_state(&[ModelMemberState::Down, ModelMemberState::Announced]);
        unaware.extend(self.isolated);
        self.slip = Some(OpenSlip { step, copied, unaware, copy_may_count_as_move: false });
    }

    /// Notes if a member gets its first call from a copy while the original is not at its known address.
    fn note_absent_originals(&mut self, step: OperatorStep) {
        let healthy = self.healthy();
        let Some(slip) = self.slip.as_mut().filter(|slip| !slip.copied.is_empty()) else { return };

        let has_returned = slip.unaware.iter().any(|member| healthy.contains(member));
        let original_is_absent = slip.copied.iter().any(|member| !healthy.contains(member));
        let original_has_left =
            matches!(step.kind, StepKind::Move | StepKind::Replace) && slip.copied.contains(&step.member);
        slip.copy_may_count_as_move |=
            (has_returned && original_is_absent) || (original_has_left && !slip.unaware.is_empty());
        slip.unaware.retain(|member| !healthy.contains(member));
    }

    /// Returns the next step that brings the cluster back to full health at the end of a script.
    pub(super) fn closing_step(&self) -> Option<OperatorStep> {
        let kinds = [StepKind::Heal, StepKind::Start, StepKind::Repair, StepKind::Return];
        kinds.into_iter().flat_map(StepKind::steps).find(|&step| self.after(step).is_some())
    }

    /// Returns the stated limit that allows a violation in this state.
    pub(super) fn excuse(&self, violation: &SequenceViolation) -> Option<StatedLimit> {
        use ViolationKind::*;
        let slip = self.slip.as_ref()?;
        let is_isolated = self.isolated.is_some() && violation.member == self.isolated;

        match (violation.kind, slip.step.kind) {
            (WrongClusterServes, _) if slip.has_split() => Some(StatedLimit::ForcedBesideMajority),
            (WrongClusterServes, StepKind::Empty) if is_isolated => Some(StatedLimit::LoneFounder),
            (WrongClusterServes, StepKind::Revert) if is_isolated => Some(StatedLimit::NoWitnessHeard),
            (WrongClusterServes, StepKind::Revive) if !self.has_witness() => {
                Some(StatedLimit::NoWitnessHeard)
            }
            (MemberLeftOut | NoWrites | ForeignWrite | WriteLost | IntactMemberExits | ClientAstray, _)
                if slip.copy_may_count_as_move =>
            {
                Some(StatedLimit::CopyCountsAsMove)
            }
            _ => None,
        }
    }
}
