//! The choice of a cluster's lineage. It needs no command, because the entry itself is unique.

use super::EntryExecution;
use crate::cluster::membership;
use crate::digest::digest_of;
use oarlock_types::ids::ProposalId;
use oarlock_types::site::{Lineage, SiteRecord};

/// Gives the data a lineage. `proposal` is part of the present entry.
pub(super) fn choose(execution: &mut EntryExecution<'_>, proposal: ProposalId) {
    let mut sources = vec![execution.sites.origin(membership::cluster_id(&execution.overlay))];

    // Clusters with equal settings have equal origins, but not the same first entry. A failover, however, may lose this
    // entry after clients have seen its lineage, and the other site must then choose the same one.
    if !execution.sites.has_several_sites() {
        sources.extend([proposal.node.get(), proposal.boot, proposal.count, execution.overlay.wall_ms()]);
    }

    let bytes: Vec<u8> = sources.into_iter().flat_map(u64::to_be_bytes).collect();
    let lineage = Some(Lineage(digest_of(b"lineage", &bytes)));
    execution.set_sites(SiteRecord { lineage, ..SiteRecord::clone(&execution.sites) });
}
