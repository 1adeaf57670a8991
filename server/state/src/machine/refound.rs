//! Founding of a new cluster from a saved state.
//!
//! The saved state is older than the last state of the old cluster. The new cluster does not know the changes in
//! between, so nothing that the old cluster granted may be valid in the new one:
//!
//! * the revision [rises](super::first_revision) beyond any that the old cluster may have reached since;
//! * a pause keeps locks and shards from being granted while their old holders may still trust them;
//! * everything up to the founding revision is compacted, so that clients with an older watch learn that they must read
//!   everything anew;
//! * sessions end, and their keys and locks are removed: their owners may hold the same ones in the old cluster. Only
//!   leases stay, with their keys and the time that they had left;
//! * invitations are removed, because the invited members would have joined the old cluster;
//! * the key that signs login tokens is removed, so that the old cluster's tokens are invalid. The first login makes a
//!   new key. JSON web tokens have another key, and end with the [first entry](super::first_revision::end_recovery).
//!
//! Equal states and equal arguments give equal mutations, so each founding member computes its own.
//!
//! A member that continues alone after the others are lost does the same with its latest state, but keeps the sessions:
//! their owners know no other cluster and return to this one. The member may have missed the last entries of the old
//! cluster, so the revision rises and history is removed here, too, and ZooKeeper's sessions end.
//!
//! Only an import from etcd can *continue*: it has all that etcd has granted, so nothing changes but the members.

use super::first_revision::lowest_revision;
use crate::auth;
use crate::cluster::{conditions, invitations, membership, sites};
use crate::entry::counters::Counters;
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::view::{Mutation, View};
use crate::{etcd_move, lock, planted, pool, quota, session};
use bytes::Bytes;
use oarlock_types::command::{Alarm, ClusterMember};
use oarlock_types::event::Cause;
use oarlock_types::level::Gate;
use oarlock_types::site::{Lineage, SiteRecord, Timeline};

/// Longest pause that a recovery chooses by itself, in milliseconds.
const PAUSE_MS_MAX: u64 = 300_000;

/// Occasion on which a cluster is founded anew.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecoveryKind {
    /// A saved state is restored, and all sessions but leases end.
    #[default]
    Restore,
    /// A member continues alone, and all sessions stay but ZooKeeper's.
    Force,
    /// An import takes etcd's place, with its revisions and history.
    Continue,
}

/// Lineage of a recovered cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LineageChoice {
    /// The cluster takes the place of the old one.
    #[default]
    Keep,
    /// The cluster is a copy, and chooses its own.
    New,
    /// The cluster takes the place of one that chose this lineage after the save.
    Given(Lineage),
}

/// Choices for a recovery. All founding members must make the same ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// The occasion.
    pub kind: RecoveryKind,
    /// Last timeline that any cluster with this data has used, according to the operator. At most
    /// [`Timeline::NAMED_MAX`].
    pub above: Option<Timeline>,
    /// Highest timeline in the archive from which the state comes; zero without an archive.
    pub archived: Timeline,
    /// Length of the pause in milliseconds; `None` for as long as the holders in the state need.
    pub pause_ms: Option<u64>,
    /// The lineage.
    pub lineage: LineageChoice,
}

/// The mutations that turn the state of `view` into the founding state of a cluster of these members.
pub(super) fn refound(
    view: &dyn View,
    counters: Counters,
    members: &[ClusterMember],
    conf_state: Bytes,
    cluster_id: u64,
    plan: &RecoveryPlan,
) -> Vec<Mutation> {
    let mut overlay = EntryOverlay::new(view, counters);
    let old = sites::load(view);
    let members =
        Vec::from_iter(members.iter().map(|member| ClusterMember { site: old.leading, ..member.clone() }));

    overlay.delete(Bytes::from_static(keys::UNUSED_IMPORT));
    if plan.kind == RecoveryKind::Continue {
        assert!(etcd_move::is_unused_import(view), "any other state would use revisions a second time");
        sites::store(&mut overlay, &SiteRecord { lineage: chosen_lineage(&old, plan), ..old });
        replace_members(&mut overlay, &members);
        membership::store_founding_records(&mut overlay, &members, conf_state, cluster_id);
        return overlay.into_mutations();
    }

    // The revision rises first, because the ends of sessions take revisions.
    overlay.counters.revision = lowest_revision(&counters, &old, plan);
    let new = new_site_record(view, &overlay.counters, old, &members, plan);
    sites::store(&mut overlay, &new);
    end_sessions(&mut overlay, view, plan.kind);
    if plan.kind == RecoveryKind::Restore && counters.level.allows(Gate::Freeze) {
        // A backup is restored to serve, even if it was saved during a move.
        conditions::clear_alarms_of(&mut overlay, Alarm::FREEZE.node);
        if counters.level.allows(Gate::ExportAlarms) {
            conditions::clear_export_alarms(&mut overlay);
        }
        etcd_move::open(&mut overlay);
    }

    if counters.level.allows(Gate::TokenKey) {
        auth::forget_key(&mut overlay);
    }
    replace_members(&mut overlay, &members);
    invitations::clear(&mut overlay);
    membership::store_founding_records(&mut overlay, &members, conf_state, cluster_id);

    // The digests describe the state before.
    overlay.delete(Bytes::from_static(keys::DIGESTS));
    overlay.counters.compacted = overlay.counters.revision;
    let ignores_date = plan.kind == RecoveryKind::Force && planted("force_begins_lower");
    overlay.counters.is_recovering = counters.level.allows(Gate::DatedRecovery) && !ignores_date;
    overlay.into_mutations()
}

/// Returns the site record of the new cluster. It has no break, because the new cluster is no successor of the old one:
/// it accepts none of its tokens, and its members do not stop the old ones.
fn new_site_record(
    view: &dyn View,
    counters: &Counters,
    old: SiteRecord,
    members: &[ClusterMember],
    plan: &RecoveryPlan,
) -> SiteRecord {
    let mut new = SiteRecord { leading: old.leading, anchor: old.anchor, ..SiteRecord::default() };
    new.lineage = chosen_lineage(&old, plan);
    if counters.level.allows(Gate::Sites) {
        new.timeline = Timeline::of(counters.revision);
    }
    if counters.level.allows(Gate::AnchoredRecovery) && plan.above.is_some() {
        // If the date decided about this skip, the same command would one day begin lower than before.
        new.anchor = new.anchor.max(new.timeline);
    }
    if old.has_several_sites() {
        new.counted = sites::voter_ids(members);
    }

    // A leader of an earlier release would never end the pause of a single site.
    if counters.level.allows(Gate::AnchoredRecovery) && !planted("restore_grants_at_once") {
        new.pause_ms = plan.pause_ms.unwrap_or_else(|| needed_pause_ms(view).min(PAUSE_MS_MAX));
    }
    SiteRecord { names: old.names, ..new }
}

fn chosen_lineage(old: &SiteRecord, plan: &RecoveryPlan) -> Option<Lineage> {
    match plan.lineage {
        LineageChoice::Keep => old.lineage,
        LineageChoice::New => None,
        LineageChoice::Given(lineage) => Some(lineage),
    }
}

/// Returns the time for which a holder or waiter in this state may go on working after it has lost the cluster.
pub(super) fn needed_pause_ms(view: &dyn View) -> u64 {
    let claims = lock::delays_of_claims(view).into_iter().chain(pool::delays_of_members(view));
    let timeout_ms = |session| session::timeout_ms(view, session);
    let holders_ms = claims.map(|(session, delay_ms)| timeout_ms(session).saturating_add(delay_ms));

    // ZooKeeper's sessions have no claims, and an earlier pause protects holders that the state no longer has.
    holders_ms.chain([session::longest_hold_ms(view), sites::load(view).pause_ms]).fold(0, u64::max)
}

fn end_sessions(overlay: &mut EntryOverlay<'_>, view: &dyn View, kind: RecoveryKind) {
    match kind {
        RecoveryKind::Restore => {
            for session in session::ids(view) {
                if !session::survives_restore(view, session) && !planted("restore_keeps_sessions") {
                    session::end(overlay, session, Cause::Admin);
                }
            }
            quota::restart_counting(overlay);
        }
        RecoveryKind::Continue => {}
        RecoveryKind::Force => {
            if session::zookeeper::end_all(overlay) {
                quota::restart_counting(overlay);
            }
        }
    }
}

/// Returns the mutations that remove secrets from a copy of the state, and change nothing else.
pub(super) fn without_secrets(view: &dyn View, counters: Counters) -> Vec<Mutation> {
    let has_key = !auth::AuthSettings::load(view).secret.0.is_empty();
    if !has_key || !counters.level.allows(Gate::TokenKey) {
        return Vec::new();
    }
    let mut overlay = EntryOverlay::new(view, counters);
    auth::forget_key(&mut overlay);
    overlay.into_mutations()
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
