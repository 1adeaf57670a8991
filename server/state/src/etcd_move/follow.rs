//! Executes the steps of a running move.

use super::{changes, leases, open, progress, store};
use crate::entry::overlay::EntryOverlay;
use oarlock_types::etcd_move::{EtcdChange, EtcdMove, EtcdMoveOp, EtcdMovePhase};
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::limits::SESSIONS_PER_ENTRY_MAX;

/// Executes a step. The error is the reason for its rejection.
pub(crate) fn execute(overlay: &mut EntryOverlay<'_>, op: &EtcdMoveOp) -> Result<(), String> {
    use EtcdMovePhase::{Following, Opened, Sealed};
    let before = progress(overlay).ok_or("this cluster does not follow etcd")?;
    let next_attempt = EtcdMove { attempt: before.attempt + 1, phase: Following, ..before };

    match (op, before.phase) {
        // The reply to the opening was lost.
        (EtcdMoveOp::Open { .. }, Opened { .. }) => {}
        // Clients may have written here, so etcd must never take writes again.
        (_, Opened { .. }) => return Err("this cluster has taken etcd's place already".into()),
        // The alarm of that attempt may be disarmed by now.
        (EtcdMoveOp::Seal { attempt, .. } | EtcdMoveOp::Open { attempt }, _)
            if *attempt != before.attempt =>
        {
            return Err("the switch was cancelled, or etcd has taken writes again".into());
        }
        (EtcdMoveOp::Replay(changes), phase) => {
            let revision = overlay.revision();
            replay(overlay, changes)?;
            // Somebody has disarmed etcd by hand, so more revisions may follow.
            if phase == Sealed && overlay.revision() > revision {
                store(overlay, next_attempt);
            }
        }
        (EtcdMoveOp::SetLeases(leases), Following) => set_leases(overlay, leases)?,
        // This list may be from before the freeze.
        (EtcdMoveOp::SetLeases(_), Sealed) => {}
        (EtcdMoveOp::Compact(revision), _) => {
            overlay.counters.compacted = (*revision).clamp(overlay.counters.compacted, overlay.revision());
        }
        (EtcdMoveOp::Seal { revision, leases_checksum, .. }, _) => {
            check_equal(overlay, *revision, *leases_checksum)?;
            store(overlay, EtcdMove { phase: Sealed, ..before });
        }
        (EtcdMoveOp::Open { .. }, Following) => return Err("this cluster may lack etcd's last writes".into()),
        (EtcdMoveOp::Open { .. }, Sealed) => open(overlay),
        (EtcdMoveOp::Cancel, _) => store(overlay, next_attempt),
    }
    Ok(())
}

fn replay(overlay: &mut EntryOverlay<'_>, changes: &[EtcdChange]) -> Result<(), String> {
    for of_revision in changes.chunk_by(|one, next| one.revision() == next.revision()) {
        let revision = of_revision[0].revision();
        let own = overlay.revision();
        if revision <= own {
            continue;
        }
        if revision != own.next() {
            return Err(format!("etcd's revision {revision} does not follow this cluster's {own}"));
        }

        overlay.counters.revision = revision;
        for (sub, change) in (0..).zip(of_revision) {
            if let EtcdChange::Put(record) = change {
                leases::ensure(overlay, record.owner);
            }
            changes::store(overlay, change, sub)?;
        }
    }
    Ok(())
}

fn set_leases(overlay: &mut EntryOverlay<'_>, listed: &[(SessionId, u64)]) -> Result<(), String> {
    if listed.len() > SESSIONS_PER_ENTRY_MAX {
        return Err(format!("one step takes at most {SESSIONS_PER_ENTRY_MAX} leases"));
    }
    for (session, ttl_ms) in listed {
        match (session.get().cast_signed(), ttl_ms) {
            (_, 0) => leases::unlist(overlay, *session),
            (1.., _) => leases::put(overlay, *session, *ttl_ms),
            (id, _) => return Err(format!("etcd has the lease {id}, and Oarlock takes only positive ids")),
        }
    }
    Ok(())
}

fn check_equal(overlay: &EntryOverlay<'_>, revision: Revision, leases_checksum: u64) -> Result<(), String> {
    let own = overlay.revision();
    if revision != own {
        return Err(format!("etcd is at revision {revision}, and this cluster at {own}"));
    }
    if leases::leases_checksum(leases::listed_leases(overlay)) != leases_checksum {
        return Err("this cluster's leases differ from etcd's".into());
    }
    Ok(())
}
