//! The beginning of a recovered cluster, as far as its operator must know it.

use oarlock_state::{LineageChoice, Machine, RecoveryKind, RecoveryPlan};
use oarlock_types::{Gate, Timeline};

/// First revision that Lua does not print exactly.
const LONG_REVISION: u64 = 100_000_000_000_000;

/// Returns the notes and warnings about a recovery, if the founding state starts now. `needed_ms` is the pause that the
/// holders in the old state need.
pub(crate) fn recovery_notes(founding: &Machine, plan: &RecoveryPlan, needed_ms: u64) -> Vec<String> {
    let mut notes = pause_notes(founding, plan, needed_ms);
    let start = founding.recovery_start_at(oarlock_base::wall_clock::now_ms());

    let is_anchored = founding.level().allows(Gate::AnchoredRecovery)
        && start.anchor == founding.sites().anchor
        && plan.above.is_none();
    if start.is_dated && !is_anchored && plan.lineage != LineageChoice::New {
        notes.push(format!(
            "warning: this recovery skips to timeline {}, which older backups do not know. Save a new backup soon. To \
             recover older data after all, give --above or --recover-above with this cluster's timeline by then",
            Timeline::of(start.revision)
        ));
    }
    if matches!(plan.lineage, LineageChoice::Given(_)) && !founding.level().allows(Gate::Lineage) {
        notes.push(
            "warning: Oarlock 0.4 cannot read data with a lineage. To roll back to it, restore without --lineage"
                .into(),
        );
    }
    if start.revision.get() >= LONG_REVISION {
        notes.push(
            "warning: revisions will have more than 14 digits, so clients in Lua must keep them as strings"
                .into(),
        );
        let is_avoidable = founding.level().allows(Gate::AnchoredRecovery) && plan.above.is_none();
        if is_avoidable && founding.sites().has_several_sites() {
            notes.push(
                "this data has had several sites, and may have missed failovers. With the last timeline in use as \
                 --above or --recover-above, a recovery skips less".into(),
            );
        }
    }
    notes
}

fn pause_notes(founding: &Machine, plan: &RecoveryPlan, needed_ms: u64) -> Vec<String> {
    let pause_s = founding.sites().pause_ms.div_ceil(1_000);
    let needed_s = needed_ms.max(plan.pause_ms.unwrap_or(0)).div_ceil(1_000);
    let mut notes = Vec::new();
    if pause_s > 0 {
        notes.push(format!(
            "for about {pause_s} s after its start, the cluster grants no lock or shard, and ZooKeeper's clients wait. \
             If the old holders are certainly dead, `oarlock site resume` ends that pause"
        ));
    }

    // The clients of a copy share no locks with those of the original.
    if needed_s > pause_s && plan.lineage != LineageChoice::New {
        let why = match (founding.level().allows(Gate::AnchoredRecovery), plan.kind) {
            (false, _) => "data of this release level gets no pause",
            (true, RecoveryKind::Restore | RecoveryKind::Continue) => "that is longer than --pause",
            (true, RecoveryKind::Force) => "that is longer than --recover-pause",
        };
        notes.push(format!(
            "warning: holders of locks may work for {needed_s} s after the old cluster has stopped, and {why}. Keep \
             other clients away until then"
        ));
    }
    notes
}
