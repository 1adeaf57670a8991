//! The first entry of a timeline: a site takes over with the part of the log that it has.
//!
//! The old timeline may have gone on beyond that part, and may still be running. So:
//!
//! * the revision rises into the new timeline, and no revision or token is used twice;
//! * everything before is compacted, so that watches learn that they must read everything anew;
//! * every lock, leadership and shard is granted to its holder again. It may have passed on in the lost entries, and a
//!   database that has seen that token would refuse the old one for ever;
//! * a pause keeps them from passing on while a holder in the lost entries may still trust its session;
//! * logins at auth revisions that only the lost entries had end. All other logins stay valid.
//!
//! Sessions stay, unlike in `refound`: their clients come to this site. Only ZooKeeper's sessions end, because
//! nothing else tells their clients that writes were lost.

use crate::auth::{self, EndedLogins};
use crate::cluster::{conditions, invitations, membership, sites};
use crate::entry::overlay::EntryOverlay;
use crate::machine::EntryExecution;
use crate::{lock, planted, pool, session};
use bytes::Bytes;
use oarlock_types::command::Rejection;
use oarlock_types::event::Cause;
use oarlock_types::ids::{Index, MemberId, Revision, SessionId};
use oarlock_types::level::Gate;
use oarlock_types::limits::{FORMER_MEMBERS_MAX, REVISION_JUMP};
use oarlock_types::site::{SiteId, SiteRecord, Timeline, TimelineBreak};

/// Fields of [`SiteOp::Failover`](oarlock_types::site::SiteOp::Failover).
pub(super) struct NewTimeline<'a> {
    pub(super) timeline: Timeline,
    pub(super) site: SiteId,
    pub(super) cluster_id: u64,
    pub(super) conf_state: &'a Bytes,
    pub(super) voters: &'a [MemberId],
    pub(super) learners: &'a [MemberId],
    pub(super) pause_ms: u64,
}

/// Begins a timeline, unless it has begun already. The caller stores `record`.
pub(super) fn execute(
    execution: &mut EntryExecution<'_>,
    record: &mut SiteRecord,
    new: &NewTimeline<'_>,
) -> Result<(), Rejection> {
    // Each leader that is elected before the entry is committed proposes it again.
    if new.timeline <= record.timeline {
        return Ok(());
    }
    sites::check_site_exists(record, new.site)?;
    let overlay = &mut execution.overlay;
    if new.timeline > Timeline::LAST || new.timeline.first_revision() <= overlay.revision() {
        return Err(sites::rejection(format!("timeline {} cannot follow this revision", new.timeline)));
    }
    let has_offset = overlay.counters.level.allows(Gate::TimelineOffset);
    let ended = TimelineBreak {
        timeline: record.timeline,
        next: new.timeline,
        index: Index(execution.index.get() - 1),
        revision: overlay.revision(),
        stamp_ms: execution.previous_stamp_ms,
        cluster_id: membership::cluster_id(overlay),
        offset: if has_offset { Timeline::offset_for(new.cluster_id) } else { 0 },
    };
    add_break(record, ended);
    (record.timeline, record.leading, record.succeeded_by) = (new.timeline, new.site, None);
    record.pause_ms = if planted("failover_without_pause") { 0 } else { new.pause_ms };
    replace_members(overlay, record, new);
    begin_revisions(overlay, ended.next_revision());
    if overlay.counters.level.allows(Gate::LostLogins) {
        execution.auth = auth::skip_lost_revisions(overlay, ended.next_revision(), EndedLogins::Lost);
    }
    execution.members = Some(membership::all(overlay));
    let conditions = conditions::all(overlay);
    execution.freeze = conditions.freeze(overlay.counters.level);
    execution.conditions = Some(conditions);
    execution.invitations = Some(Vec::new());
    execution.new_identity = Some((new.cluster_id, new.conf_state.clone()));
    Ok(())
}

fn add_break(record: &mut SiteRecord, mut ended: TimelineBreak) {
    if planted("only_last_break") {
        ended.cluster_id = record.origin(ended.cluster_id);
        record.breaks.clear();
    }
    record.breaks.push(ended);
}

/// Removes all members but those of the new timeline, and the invitations, which name the old cluster.
fn replace_members(overlay: &mut EntryOverlay<'_>, record: &mut SiteRecord, new: &NewTimeline<'_>) {
    let mut kept = Vec::new();
    for mut member in membership::all(overlay) {
        let votes = new.voters.contains(&member.node);
        if votes || new.learners.contains(&member.node) {
            (member.learner, member.stay_learner) = (!votes, !votes && member.stay_learner);
            kept.push(member);
        } else {
            membership::remove(overlay, member.node);
            conditions::clear_alarms_of(overlay, member.node);
            record.former_members.push(member);
        }
    }
    let excess = record.former_members.len().saturating_sub(FORMER_MEMBERS_MAX);
    record.former_members.drain(..excess);
    record.counted = sites::voter_ids(&kept);
    sites::forget_returned(record, &kept);
    membership::store_founding_records(overlay, &kept, new.conf_state.clone(), new.cluster_id);
    invitations::clear(overlay);
}

/// Makes the first revision of the timeline, in which all holds get their new token.
fn begin_revisions(overlay: &mut EntryOverlay<'_>, first: Revision) {
    if planted("failover_relative_jump") {
        overlay.counters.revision.0 += REVISION_JUMP;
    } else if !planted("failover_without_jump") {
        overlay.counters.revision = Revision(first.get() - 1);
    }
    overlay.open_transaction(Cause::Admin, SessionId(0));
    overlay.counters.compacted = overlay.change_silently();
    if !planted("failover_keeps_tokens") {
        lock::grant_again(overlay);
        pool::grant_again(overlay);
    }
    session::zookeeper::end_all(overlay);
}
