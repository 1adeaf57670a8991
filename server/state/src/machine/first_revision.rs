//! The revision at which a recovered cluster begins.
//!
//! A recovery must begin above every revision of the old cluster, and of all earlier recoveries of the same data. It
//! knows neither. Only the date tells recoveries apart, so the first revision rises with the date:
//!
//! ```text
//! first revision = anchor + 64 × milliseconds since 1 January 2026
//! ```
//!
//! The *anchor* is a timeline above the revision at which the data reached release level 5. Recoveries leave it alone,
//! so their number and kind do not matter, and revisions stay below 10^14 until 2050. Lua prints no more digits.
//!
//! Each founding member sets a [lower bound](lowest_revision). The members then agree on the date through the log: the
//! first entry of the new cluster [raises the revision](end_recovery). If the date does not lead above the bound, the
//! recovery *skips*: it moves the anchor above the bound, because rising tokens matter more than short ones.

use super::EntryExecution;
use super::refound::RecoveryPlan;
use crate::auth::{self, EndedLogins};
use crate::entry::counters::Counters;
use crate::planted;
use oarlock_types::event::Cause;
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::level::Gate;
use oarlock_types::limits::{RESTORE_TIMELINE_GAP, REVISION_JUMP};
use oarlock_types::site::{SiteRecord, Timeline};

/// Date from which recoveries count: 1 January 2026, in milliseconds since 1970.
const FIRST_RECOVERY_MS: u64 = 1_767_225_600_000;
/// Revisions for each millisecond. A cluster must not write faster than that on average.
const REVISIONS_PER_MS: u64 = 64;
/// The same for release level 4, which counts from the data's last recovery.
const UNANCHORED_REVISIONS_PER_MS: u64 = 1 << 10;

/// Beginning of a recovered cluster at some date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryStart {
    /// The first revision.
    pub revision: Revision,
    /// The anchor afterwards. It differs from the one before if the recovery skips.
    pub anchor: Timeline,
    /// True if the same recovery would begin higher at a later date.
    pub is_dated: bool,
}

/// Returns the revision of the founding state.
pub(super) fn lowest_revision(counters: &Counters, old: &SiteRecord, plan: &RecoveryPlan) -> Revision {
    if !counters.level.allows(Gate::Sites) {
        return Revision(counters.revision.get().saturating_add(REVISION_JUMP));
    }
    assert!(
        plan.above <= Some(Timeline::NAMED_MAX),
        "timeline {:?} leaves no room for later ones",
        plan.above
    );

    let own = old.succeeded_by.unwrap_or(old.timeline).max(Timeline::of(counters.revision));
    let known = own.max(plan.archived).max(plan.above.unwrap_or_default());
    let after_gap = Timeline(known.get() + RESTORE_TIMELINE_GAP - 1);
    let after_gap = Timeline::next_for(old.leading, after_gap, counters.revision);
    let may_miss_failovers = old.has_several_sites() || plan.archived > own;

    if !counters.level.allows(Gate::AnchoredRecovery) {
        // Restores of release 0.4 have begun there, and a later recovery must not begin below them.
        after_gap.first_revision()
    } else if plan.above.is_some() {
        // The operator has named the last timeline in use.
        known.next().max(Timeline::clear_of(counters.revision)).first_revision()
    } else if may_miss_failovers && !planted("sites_skip_nothing") {
        after_gap.first_revision()
    } else {
        // Only recoveries have begun other timelines, and the date leads above those.
        counters.revision.max(old.anchor.first_revision())
    }
}

/// Returns how a founding state begins if its first entry has this date.
pub(super) fn start_at(counters: &Counters, sites: &SiteRecord, wall_ms: u64) -> RecoveryStart {
    if !counters.is_recovering {
        return RecoveryStart { revision: counters.revision, anchor: sites.anchor, is_dated: false };
    }
    if !counters.level.allows(Gate::AnchoredRecovery) {
        let since_ms = counters.recovered_ms.max(FIRST_RECOVERY_MS);
        let distance = wall_ms.saturating_sub(since_ms).saturating_mul(UNANCHORED_REVISIONS_PER_MS);
        let revision = sites.timeline.revision_after(distance).max(counters.revision);
        return RecoveryStart { revision, anchor: sites.anchor, is_dated: distance > 0 };
    }

    // A recovery that skips adds the distance, too, or two of them would begin at the same revision.
    let distance = wall_ms.saturating_sub(FIRST_RECOVERY_MS).saturating_mul(REVISIONS_PER_MS);
    let must_skip =
        sites.anchor.revision_after(distance) <= counters.revision || planted("recovery_moves_anchor");
    let anchor = if must_skip { Timeline::clear_of(counters.revision) } else { sites.anchor };
    RecoveryStart { revision: anchor.revision_after(distance), anchor, is_dated: distance > 0 }
}

/// Raises the revision of a recovered cluster by the date of its first entry, and ends all logins. Members answer no read
/// before that entry.
pub(super) fn end_recovery(execution: &mut EntryExecution<'_>) {
    let overlay = &mut execution.overlay;
    let start = start_at(&overlay.counters, &execution.sites, overlay.wall_ms());
    overlay.counters.recovered_ms =
        overlay.counters.recovered_ms.max(FIRST_RECOVERY_MS).max(overlay.wall_ms());
    overlay.counters.is_recovering = false;

    // Only the date leads above the auth revisions of an earlier recovery of the same data.
    if overlay.counters.level.allows(Gate::LostLogins) {
        execution.auth = auth::skip_lost_revisions(overlay, start.revision, EndedLogins::All);
    }
    if start.revision <= overlay.revision() || planted("found_without_date") {
        return;
    }

    overlay.counters.revision = Revision(start.revision.get() - 1);
    overlay.open_transaction(Cause::Admin, SessionId(0));
    overlay.counters.compacted = overlay.change_silently();
    let timeline = Timeline::of(start.revision);
    execution.set_sites(SiteRecord { timeline, anchor: start.anchor, ..SiteRecord::clone(&execution.sites) });
}
