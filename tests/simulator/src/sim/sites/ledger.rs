//! Records what the members of several sites apply and report, and checks it.

use crate::checks::sites::covered_survives::{self, CountedMember, SurvivalReport};
use crate::checks::sites::lag_is_upper_bound::{self, LagReport};
use crate::checks::sites::{forward_only, loss_is_stated, timeline_agreement};
use crate::checks::{Checked, Violation};
use crate::sim::node::ApplyNote;
use crate::sim::queue::{MS, Time};
use crate::sim::world::World;
use crate::timeline_tree::{AppliedFailover, TimelineBranch, TimelineTree, TreeEntry, TreePosition};
use oarlock_node::core::io::{CoreInput, CoreOutput};
use oarlock_node::core::request::{MemberReply, MemberRequest, MemberStatus, Origin};
use oarlock_node::core::sites::SiteStatus;
use oarlock_types::site::{SiteId, SiteOp, SiteRecord};
use oarlock_types::{Caller, Command, EntryBody, MemberId};
use std::collections::BTreeMap;

/// Origin of the requests for a member's status. No client has this connection.
const STATUS_ORIGIN: Origin = Origin { conn: 0, tag: 0 };
/// Time by which a lag may be too short, because of rounding, the duration of a round, and the error of clocks.
const LAG_TOLERANCE: Time = 5 * MS;

/// Record of a cluster with several sites.
#[derive(Debug, Default)]
pub struct SiteLedger {
    /// Entries that any member has applied.
    pub(super) tree: TimelineTree,
    /// Last entry that each member has applied.
    pub(super) positions: BTreeMap<u64, TreePosition>,
    /// Last status of each member's current process.
    pub(super) statuses: BTreeMap<u64, MemberStatus>,
    /// Members that count for their sites, at the end of each timeline.
    counted: BTreeMap<u64, Vec<MemberId>>,
    counted_from: Vec<CountedMember>,
    sites_of_members: BTreeMap<MemberId, SiteId>,
    reports: Vec<SurvivalReport>,
    /// Highest revision in `reports` for each timeline and site. `None` stands for all sites.
    reported: BTreeMap<(u64, Option<SiteId>), u64>,
}

impl SiteLedger {
    /// Checks all timelines so far.
    pub(super) fn judge(&self) -> Checked {
        forward_only::check_revisions(&self.tree)?;
        loss_is_stated::check_breaks(&self.tree)?;
        covered_survives::check(&self.tree, &self.reports, &self.counted_from)
    }

    /// Forgets the member of a machine that has got empty disks. A timeline that only such members have entered, and in
    /// which the failover was never applied, has given out nothing, so its number is free again.
    pub(super) fn forget(&mut self, member: u64) {
        let Some(last) = self.positions.remove(&member) else { return };
        let is_entered = self.positions.values().any(|position| position.timeline == last.timeline);
        let is_continued =
            |branch: &TimelineBranch| branch.parent.is_some_and(|parent| parent.timeline == last.timeline);
        let has_begun = self.tree.branches.get(&last.timeline).is_none_or(|branch| branch.failover.is_some());
        if last.timeline > 0 && !is_entered && !has_begun && !self.tree.branches.values().any(is_continued) {
            self.tree.branches.remove(&last.timeline);
        }
    }

    fn applied(&mut self, id: u64, note: &ApplyNote, now: Time) -> Checked {
        let at = TreePosition::of(note.entry.term.get(), note.entry.index.get());
        let is_first = self.tree.get(at).is_none();
        let previous = self.positions.insert(id, at).expect("a process loads its state before it applies");
        let entry = TreeEntry { digest: note.digest, revision: note.applied.revision.get(), applied_at: now };
        timeline_agreement::add(&mut self.tree, previous, at, entry)
            .map_err(|found| found.at(format_args!("member {id}")))?;
        if is_first {
            let members = note.applied.members.iter().flatten();
            self.sites_of_members.extend(members.map(|member| (member.node, member.site)));
            if let Some(record) = &note.applied.sites {
                self.record_changed(at, record, &note.entry.body, now);
            }
        }
        Ok(())
    }

    fn record_changed(&mut self, at: TreePosition, record: &SiteRecord, body: &EntryBody, now: Time) {
        let before = self.counted.insert(at.timeline, record.counted.clone()).unwrap_or_default();
        let added = record.counted.iter().filter(|node| !before.contains(node));
        self.counted_from.extend(added.map(|node| CountedMember { node: *node, entry: at, at: now }));
        let branch = self.tree.branches.get_mut(&at.timeline).expect("the entry was just added");
        if record.succeeded_by.is_some() {
            branch.succeeded_at.get_or_insert(at.index);
        }
        let EntryBody::Proposals { proposals, .. } = body else { return };
        for proposal in proposals {
            if let Command::Site(SiteOp::Failover { voters, pause_ms, .. }) = &proposal.command {
                branch.failover.get_or_insert_with(|| AppliedFailover {
                    index: at.index,
                    applied_at: now,
                    voters: voters.clone(),
                    pause: pause_ms * MS,
                    record: record.clone(),
                });
            }
        }
    }

    fn status_published(&mut self, status: &SiteStatus, now: Time) -> Checked {
        // With a single site, there is no lag, and no other site that would keep a write.
        if status.sites.len() <= 1 {
            return Ok(());
        }
        let timeline = status.record.timeline.0;
        self.note_report(timeline, None, status.covered.get(), now);
        for progress in &status.sites {
            let revision = progress.revision.get();
            self.note_report(timeline, Some(progress.site), revision, now);
            if let Some(lag_ms) = progress.lag_ms {
                let report = LagReport { timeline, at: now, revision, lag: lag_ms * MS };
                lag_is_upper_bound::check(&self.tree, report, LAG_TOLERANCE + lag_ms * MS / 400)?;
            }
        }
        Ok(())
    }

    /// Records that a site, or every site, is said to know a revision.
    fn note_report(&mut self, timeline: u64, site: Option<SiteId>, revision: u64, at: Time) {
        let highest = self.reported.entry((timeline, site)).or_default();
        if revision <= *highest {
            return;
        }
        *highest = revision;
        let mut counted = self.counted.get(&timeline).cloned().unwrap_or_default();
        let site_of = |node: &MemberId| self.sites_of_members.get(node).copied().unwrap_or_default();
        counted.retain(|node| site.is_none_or(|site| site == site_of(node)));
        self.reports.push(SurvivalReport { timeline, at, revision, counted, is_covered: site.is_none() });
    }
}

impl World {
    /// Records the state that a process has loaded, at its start or from a snapshot.
    pub(in crate::sim) fn note_loaded_state(&mut self, id: u64) {
        let (Some(ledger), Some(node)) = (&mut self.sites, self.nodes.get(&id)) else { return };
        ledger.positions.insert(id, TreePosition::of(node.loaded.1, node.loaded.0));
        ledger.statuses.remove(&id);
    }

    /// Checks the entries that a member has applied in its round.
    pub(in crate::sim) fn take_site_notes(&mut self, id: u64) -> Checked {
        let (Some(ledger), Some(node)) = (&mut self.sites, self.nodes.get_mut(&id)) else { return Ok(()) };
        node.log_notes().for_each(drop);
        node.answer_notes();
        for note in node.apply_notes() {
            let (index, term) = (note.entry.index, note.entry.term.get());
            self.trace.note(format_args!("apply {id} {index} term {term:x} at {}", note.applied.revision));
            if let Some(record) = &note.applied.sites {
                self.trace.note(format_args!("record {id} {record:?}"));
            }
            ledger.applied(id, &note, self.queue.now())?;
        }
        Ok(())
    }

    /// Takes the outputs that a run with several sites treats in its own way. Returns `false` for all others.
    pub(in crate::sim) fn take_site_output(
        &mut self,
        id: u64,
        output: &CoreOutput,
    ) -> Result<bool, Violation> {
        let Some(ledger) = &mut self.sites else { return Ok(false) };
        match output {
            CoreOutput::Reply { origin: STATUS_ORIGIN, result: Ok(MemberReply::Status(status)) } => {
                ledger.statuses.insert(id, (**status).clone());
            }
            CoreOutput::Sites(status) => ledger
                .status_published(status, self.queue.now())
                .map_err(|found| found.at(format_args!("member {id}")))?,
            // The operator starts new members.
            CoreOutput::Cluster(_) => {}
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Asks a member for its status, which the ledger then has.
    pub(super) fn ask_for_status(&mut self, id: u64) {
        self.input(id, CoreInput::request(STATUS_ORIGIN, Caller::Anonymous, None, MemberRequest::Status));
    }

    /// Returns the last status of a member, if the member runs.
    pub(super) fn status_of(&self, id: u64) -> Option<&MemberStatus> {
        self.alive(id).and(self.site_ledger().statuses.get(&id))
    }

    pub(super) fn site_ledger(&self) -> &SiteLedger {
        self.sites.as_ref().expect("the run has several sites")
    }
}
