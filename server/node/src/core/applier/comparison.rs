//! Comparison of this member's state with those of the voters: after a start, after a snapshot, and every few seconds.
//!
//! The member asks the voters for their digests after its last entry, and [judges](crate::core::agreement) itself. Every member
//! keeps the digests of its recent entries for such questions. Nothing is written to the log, so a comparison works
//! without a leader and with full disks, and costs an idle cluster no sync.

use super::Applier;
use crate::core::agreement::{StateReport, StateTrust, StateVerdict, judge};
use crate::core::io::{CoreOutput, Now};
use crate::core::messages::{DigestMessage, ToDriver};
use oarlock_state::Machine;
use oarlock_types::{Gate, MemberId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Microseconds between two comparisons of a confirmed state. Any other state is compared at every tick.
const COMPARE_EVERY_US: u64 = 5_000_000;
/// Microseconds for which a disputed member holds requests before it refuses them. Most disputes end sooner, with the
/// report of a third member.
const DISPUTE_US: u64 = 2_000_000;
/// Microseconds between two warnings of a member that waits for its confirmation.
const WARN_EVERY_US: u64 = 60_000_000;
/// Microseconds before the first of them.
const WARN_AFTER_US: u64 = 10_000_000;
/// Number of entries whose digests are kept. A member that lags by more cannot be confirmed until it has caught up.
const DIGESTS_KEPT: usize = 16_384;
/// Number of comparisons that may wait for reports.
const OPEN_COMPARISONS_MAX: usize = 64;

/// State of the comparisons. Times are microseconds on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct StateComparison {
    /// Terms of the entries up to the last applied one, and the digests after them, oldest first.
    digests: VecDeque<(u64, u128)>,
    /// Index for which each member has asked, until this one has applied that entry.
    wanted: BTreeMap<MemberId, u64>,
    /// Reports of the other members, by the index of the comparison.
    reports: BTreeMap<u64, BTreeMap<MemberId, StateReport>>,
    is_copy: bool,
    /// The state was a copy when this process loaded or installed it, and no scrub has found it right since.
    is_unchecked_copy: bool,
    /// Result of the last scrub.
    sum_error: u128,
    is_confirmed: bool,
    disputed_since_us: Option<u64>,
    /// Voters whose last report differed.
    dissenters: BTreeSet<MemberId>,
    /// Time and index of this member's last question.
    asked: Option<(u64, u64)>,
    trust: StateTrust,
    /// Time of the next warning, while the state is unconfirmed.
    warn_at_us: Option<u64>,
}

impl StateComparison {
    /// Begins with a state that was just loaded.
    pub(super) fn new(machine: &Machine, is_copy: bool) -> Self {
        let mut comparison = Self { is_copy, is_unchecked_copy: is_copy, ..Self::default() };
        comparison.entry_applied(machine);
        comparison
    }

    /// Begins anew with the state of a snapshot.
    pub(super) fn state_replaced(&mut self, machine: &Machine) {
        *self =
            Self { wanted: std::mem::take(&mut self.wanted), trust: self.trust, ..Self::new(machine, true) };
    }

    /// Records the digest after the next entry.
    pub(super) fn entry_applied(&mut self, machine: &Machine) {
        if self.digests.len() == DIGESTS_KEPT {
            self.digests.pop_front();
        }
        self.digests.push_back((machine.applied_term().get(), machine.digest()));
    }

    /// Takes the result of a scrub. A member with wrong records compares again at once.
    pub(super) fn scrubbed(&mut self, sum_error: u128) {
        self.sum_error = sum_error;
        self.is_unchecked_copy &= sum_error != 0;
        self.asked = None;
    }

    /// Returns the amount by which this member's reports differ from its digests, so that the others outvote it.
    fn reported_error(&self) -> u128 {
        // Wrong records in a fresh copy may have come with it, and would come again with every further one.
        if self.is_unchecked_copy { 0 } else { self.sum_error }
    }

    pub(super) fn has_wrong_records(&self) -> bool {
        self.sum_error != 0
    }

    pub(super) fn trust(&self) -> StateTrust {
        self.trust
    }

    /// Makes the next round ask again, because a member may answer now that could not before.
    pub(super) fn ask_again(&mut self) {
        if !self.is_confirmed {
            self.asked = None;
        }
    }
}

impl Applier {
    /// Returns this member's report for an index, unless it has not applied the entry or has forgotten the digest.
    fn own_report(&self, index: u64) -> Option<StateReport> {
        let age = usize::try_from(self.machine.applied().get().checked_sub(index)?).ok()?;
        let (term, digest) = *self.comparison.digests.iter().nth_back(age)?;
        let digest = digest.wrapping_add(self.comparison.reported_error());
        // A member that knows of its wrong records must not overrule anybody, not even a learner.
        let is_copy = self.comparison.is_copy || self.comparison.has_wrong_records();
        Some(StateReport { term, digest, is_copy })
    }

    /// Takes a question or a report of another member.
    pub(super) fn take_digest_message(&mut self, now: Now, from: MemberId, message: DigestMessage) {
        match message {
            DigestMessage::Wanted { index } => {
                // An earlier question stays, or a member that is always ahead of this one would never get an answer.
                self.comparison.wanted.entry(from).or_insert(index);
            }
            DigestMessage::Report { index, report } => {
                if self.own_report(index).is_some_and(|own| own.term != report.term) {
                    // The logs contradict each other, which stops one member. A copy of the other's state cannot help.
                    return;
                }
                let Some(reports) = self.comparison.reports.get_mut(&index) else { return };
                reports.insert(from, report);
                self.judge_state(now, index);
            }
        }
    }

    /// Answers the questions of other members, asks when it is time, and tells the driver if the trust has changed.
    pub(super) fn compare_state(&mut self, now: Now) {
        if self.installing {
            return;
        }
        let applied = self.machine.applied().get();
        let due: Vec<_> = self.comparison.wanted.extract_if(.., |_, index| *index <= applied).collect();
        for (to, index) in due {
            let message = self.own_report(index).map(|report| DigestMessage::Report { index, report });
            self.to_driver.extend(message.map(|message| ToDriver::Digest { to, message }));
        }
        if self.is_comparison_due(now) {
            self.begin_comparison(now);
        }
        let trust = self.current_trust(now);
        if std::mem::replace(&mut self.comparison.trust, trust) != trust {
            self.to_driver.push(ToDriver::Trust(trust));
            if trust == StateTrust::Disputed {
                slog::crit!(
                    self.logger,
                    "this member's state differs from another's, and no majority decides; it refuses \
                    clients. See `oarlock doctor`"
                );
            }
        }
        self.warn_while_unconfirmed(now);
    }

    /// Explains why a member does not serve, although it may follow a leader and have all entries.
    fn warn_while_unconfirmed(&mut self, now: Now) {
        if self.comparison.trust != StateTrust::Unconfirmed {
            self.comparison.warn_at_us = None;
            return;
        }
        let warn_at_us = self.comparison.warn_at_us.get_or_insert(now.mono_us + WARN_AFTER_US);
        if now.mono_us >= *warn_at_us {
            *warn_at_us = now.mono_us + WARN_EVERY_US;
            slog::warn!(
                self.logger,
                "this member does not serve until a majority of the voters has confirmed its state; it must reach \
                them, and not only the leader. See `oarlock doctor`"
            );
        }
    }

    fn is_comparison_due(&self, now: Now) -> bool {
        let Some((asked_us, asked_index)) = self.comparison.asked else { return true };
        let waited_us = now.mono_us - asked_us;
        if self.comparison.is_confirmed {
            return waited_us >= COMPARE_EVERY_US;
        }
        // After a start, the others may not have the digest of the entry with which this member began.
        let has_caught_up = self.backlog.is_empty() && asked_index != self.machine.applied().get();
        waited_us >= self.options.tick_us() || has_caught_up && waited_us >= self.options.tick_us() / 10
    }

    fn begin_comparison(&mut self, now: Now) {
        let index = self.machine.applied().get();
        self.comparison.asked = Some((now.mono_us, index));
        if self.comparison.is_confirmed {
            self.comparison.reports.remove(&index);
        }
        self.comparison.reports.entry(index).or_default();
        if self.comparison.reports.len() > OPEN_COMPARISONS_MAX {
            self.comparison.reports.pop_first();
        }
        let others = self.voters().filter(|node| *node != self.options.node);
        let questions: Vec<_> =
            others.map(|to| ToDriver::Digest { to, message: DigestMessage::Wanted { index } }).collect();
        self.to_driver.extend(questions);
        // A single voter needs no report.
        self.judge_state(now, index);
    }

    fn voters(&self) -> impl Iterator<Item = MemberId> {
        self.cluster.members.iter().filter(|member| !member.learner).map(|member| member.node)
    }

    fn judge_state(&mut self, now: Now, index: u64) {
        let (Some(own), Some(others)) = (self.own_report(index), self.comparison.reports.get(&index)) else {
            return;
        };
        let report_of =
            |node: MemberId| if node == self.options.node { Some(own) } else { others.get(&node).copied() };
        let reports = self.voters().filter_map(|node| Some((node, report_of(node)?))).collect();
        let verdict = judge(own.digest, &reports, self.voters().count());
        let differs = |node: &MemberId| match reports.get(node) {
            Some(report) => report.digest != own.digest,
            None => self.comparison.dissenters.contains(node),
        };
        self.comparison.dissenters = self.voters().filter(differs).collect();
        let comparison = &mut self.comparison;
        match verdict {
            StateVerdict::Open => {}
            // A member and its copy do not end a dispute by answering before the third one.
            StateVerdict::Agreed if !comparison.is_confirmed && !comparison.dissenters.is_empty() => {}
            // At lower levels the leader's digest decides, and a rebuild by both rules could go back and forth.
            StateVerdict::Outvoted(majority) if self.machine.level().allows(Gate::MemberChecks) => {
                comparison.is_confirmed = false;
                self.outputs.push(CoreOutput::Diverged { index, sources: majority });
            }
            StateVerdict::Outvoted(_) | StateVerdict::Disputed => {
                comparison.is_confirmed = false;
                comparison.disputed_since_us.get_or_insert(now.mono_us);
            }
            StateVerdict::Proven | StateVerdict::Agreed => {
                (comparison.is_confirmed, comparison.disputed_since_us) = (true, None);
                // A proof is final. After a mere agreement, a further report may still contradict or prove the state.
                let is_proven = verdict == StateVerdict::Proven;
                comparison.reports.retain(|other, _| *other > index || *other == index && !is_proven);
                if is_proven && std::mem::take(&mut comparison.is_copy) {
                    self.to_driver.push(ToDriver::StateProven);
                }
            }
        }
    }

    fn current_trust(&self, now: Now) -> StateTrust {
        let StateComparison { is_confirmed, disputed_since_us, .. } = self.comparison;
        if !self.machine.level().allows(Gate::MemberChecks) {
            StateTrust::Trusted
        } else if disputed_since_us.is_some_and(|since_us| now.mono_us >= since_us + DISPUTE_US) {
            StateTrust::Disputed
        } else if is_confirmed || oarlock_state::planted("serve_unconfirmed") {
            StateTrust::Trusted
        } else {
            StateTrust::Unconfirmed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_reports_wrong_records_once_a_scrub_has_found_it_right() {
        let mut comparison = StateComparison { is_unchecked_copy: true, ..StateComparison::default() };
        comparison.scrubbed(7);
        assert_eq!((comparison.has_wrong_records(), comparison.reported_error()), (true, 0));
        comparison.scrubbed(0);
        comparison.scrubbed(7);
        assert_eq!(comparison.reported_error(), 7);
    }
}
