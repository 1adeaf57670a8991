//! Founding of a new cluster from a saved state.
//!
//! The saved state is older than the last state of the old cluster. The new cluster does not know the changes in
//! between, so nothing that the old cluster granted may be valid in the new one:
//!
//! * the revision rises beyond any revision that the old cluster may have reached since, so that no revision is used
//!   twice: to the first of a new timeline, or by [`REVISION_JUMP`] at release levels without timelines;
//! * everything up to the founding revision is compacted, so that clients with an older watch learn that they must read
//!   everything anew;
//! * sessions end, and their keys and locks are removed: their owners may hold the same ones in the old cluster. Only
//!   leases stay, with their keys and the time that they had left;
//! * invitations are removed, because the invited members would have joined the old cluster;
//! * the key that signs login tokens is removed, so that the old cluster's tokens are invalid. The first login makes a
//!   new key.
//!
//! Equal states and equal arguments give equal mutations, so each founding member computes its own.
//!
//! A second recovery of the same state must not use the revisions of the first one. Only the date tells them apart, and
//! the members agree on it through the log: the first entry of the new cluster [raises the revision](end_recovery).
//!
//! A member that continues alone after the others are lost does the same with its latest state, but keeps the sessions:
//! their owners know no other cluster and return to this one. The member may have missed the last entries of the old
//! cluster, so the revision rises and history is removed here, too, and ZooKeeper's sessions end.

use crate::auth;
use crate::cluster::{conditions, invitations, membership, sites};
use crate::entry::counters::Counters;
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::machine::EntryExecution;
use crate::quota;
use crate::session;
use crate::view::{self, Mutation, View};
use bytes::Bytes;
use oarlock_types::command::ClusterMember;
use oarlock_types::event::Cause;
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::level::Gate;
use oarlock_types::limits::{RESTORE_TIMELINE_GAP, REVISION_JUMP};
use oarlock_types::site::{SiteRecord, Timeline};

/// Date from which the first recovery of a state counts: 1 January 2026, in milliseconds since 1970.
const FIRST_RECOVERY_MS: u64 = 1_767_225_600_000;
/// Revisions that a recovery skips for each millisecond. Revisions then stay below 2^53, where Lua and Prometheus count
/// exactly, for 30 years with 24 restores.
const REVISIONS_PER_MS: u64 = 1 << 10;

/// Occasion on which a cluster is founded anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RefoundKind {
    /// A saved state is restored, and all sessions but leases end.
    Restore {
        /// Highest timeline that the old cluster is known to have begun since the save.
        above: Timeline,
    },
    /// A member continues alone, and all sessions stay but ZooKeeper's.
    KeepSessions,
}

/// The mutations that turn the state of `view` into the founding state of a cluster of these members.
pub(super) fn refound(
    view: &dyn View,
    counters: Counters,
    members: &[ClusterMember],
    conf_state: Bytes,
    cluster_id: u64,
    kind: RefoundKind,
) -> Vec<Mutation> {
    let mut overlay = EntryOverlay::new(view, counters);
    let site = sites::load(view).leading;
    let members: &[_] =
        &Vec::from_iter(members.iter().map(|member| ClusterMember { site, ..member.clone() }));
    if counters.level.allows(Gate::Sites) {
        begin_timeline(&mut overlay, members, kind);
    } else {
        overlay.counters.revision = Revision(counters.revision.get().saturating_add(REVISION_JUMP));
    }
    match kind {
        RefoundKind::Restore { .. } => {
            for session in session::ids(view) {
                if !session::survives_restore(view, session) && !crate::planted("restore_keeps_sessions") {
                    session::end(&mut overlay, session, Cause::Admin);
                }
            }
            quota::restart_counting(&mut overlay);
        }
        RefoundKind::KeepSessions => {
            if session::zookeeper::end_all(&mut overlay) {
                quota::restart_counting(&mut overlay);
            }
        }
    }
    if counters.level.allows(Gate::TokenKey) {
        auth::forget_key(&mut overlay);
    }
    replace_members(&mut overlay, members);
    invitations::clear(&mut overlay);
    membership::store_founding_records(&mut overlay, members, conf_state, cluster_id);
    // The digests describe the state before.
    overlay.delete(Bytes::from_static(keys::DIGESTS));
    overlay.counters.compacted = overlay.counters.revision;
    overlay.counters.is_recovering = counters.level.allows(Gate::DatedRecovery);
    into_mutations(overlay)
}

/// Begins a timeline of the leading site. It has no break, because the new cluster is no successor of the old one:
/// it accepts none of its tokens, and its members do not stop the old ones.
fn begin_timeline(overlay: &mut EntryOverlay<'_>, members: &[ClusterMember], kind: RefoundKind) {
    let old = sites::load(overlay);
    let known = old.succeeded_by.unwrap_or(old.timeline).max(Timeline::of(overlay.revision()));
    let above = match kind {
        RefoundKind::Restore { above } => {
            assert!(above <= Timeline::NAMED_MAX, "timeline {above} leaves no room for later ones");
            Timeline(known.max(above).get() + RESTORE_TIMELINE_GAP - 1)
        }
        RefoundKind::KeepSessions => known,
    };
    let timeline = Timeline::next_for(old.leading, above, overlay.revision());
    let counted = if old.has_several_sites() { sites::voter_ids(members) } else { Vec::new() };
    let new =
        SiteRecord { names: old.names, leading: old.leading, timeline, counted, ..SiteRecord::default() };
    sites::store(overlay, &new);
    overlay.counters.revision = timeline.first_revision();
}

/// Raises the revision of a recovered cluster by about a million for each second since the last recovery of its data.
/// No cluster writes that fast, so a later recovery begins above all revisions of an earlier one.
pub(super) fn end_recovery(execution: &mut EntryExecution<'_>) {
    let overlay = &mut execution.overlay;
    let since_ms = overlay.counters.recovered_ms.max(FIRST_RECOVERY_MS);
    let distance = overlay.wall_ms().saturating_sub(since_ms).saturating_mul(REVISIONS_PER_MS);
    overlay.counters.recovered_ms = since_ms.max(overlay.wall_ms());
    overlay.counters.is_recovering = false;
    let first = execution.sites.timeline.revision_after(distance);
    if first <= overlay.revision() || crate::planted("found_without_date") {
        return;
    }
    overlay.counters.revision = Revision(first.get() - 1);
    overlay.open_transaction(Cause::Admin, SessionId(0));
    overlay.counters.compacted = overlay.change_silently();
    execution.set_sites(SiteRecord { timeline: Timeline::of(first), ..SiteRecord::clone(&execution.sites) });
}

/// Returns the mutations that remove secrets from a copy of the state, and change nothing else.
pub(super) fn without_secrets(view: &dyn View, counters: Counters) -> Vec<Mutation> {
    let has_key = !auth::AuthSettings::load(view).secret.0.is_empty();
    if !has_key || !counters.level.allows(Gate::TokenKey) {
        return Vec::new();
    }
    let mut overlay = EntryOverlay::new(view, counters);
    auth::forget_key(&mut overlay);
    into_mutations(overlay)
}

/// Returns the mutations of the overlay, including the record of the updated counters.
fn into_mutations(overlay: EntryOverlay<'_>) -> Vec<Mutation> {
    let mut finished = overlay.finish();
    let value = Some(finished.counters.encode());
    finished.mutations.push(Mutation::new(Bytes::from_static(keys::COUNTERS), value));
    finished.mutations.extend(view::history_records(&finished.events));
    finished.mutations
}

/// Removes the old members and their alarms. Their ids are never used again, unless new members already have them.
fn replace_members(overlay: &mut EntryOverlay<'_>, members: &[ClusterMember]) {
    for old in membership::all(overlay) {
        membership::remove(overlay, old.node);
        conditions::clear_alarms_of(overlay, old.node);
    }
    for member in members {
        overlay.delete(keys::removed_member(member.node));
    }
}
