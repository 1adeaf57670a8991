//! Compaction before the retention is over. Lost history cannot be brought back, so all of this must hold:
//!
//! * The leader has a retention, and `--early-compaction` is on.
//! * A majority of the voters is short of space, without its garbage and after the last compaction.
//! * Compacting cures that: it lowers the use from 90 % to 85 %, from 95 % to 90 %, or from 100 % to 95 %.
//! * Below 95 %, the last ten minutes stay.

use super::{LOOK_EVERY, PAUSE_FACTOR, SpaceAccess};
use crate::core::io::SpaceInput;
use crate::core::request::{MemberStatus, RaftRole, SpaceUse};
use oarlock_types::Revision;
use slog::warn;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// History that stays unless writes are about to be refused. Kubernetes relies on five to ten minutes.
const SPARED: Duration = Duration::from_secs(600);
/// Distance between two stages of a shortage, in percent of the limit.
const STAGE_PERCENT: u64 = 5;
/// Limit of the pause that doubles while no compaction would help.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Compacts early whenever that is allowed, until its task ends.
pub(super) async fn run(member: SpaceAccess) {
    let mut tried_stage = 0;
    let mut backoff = LOOK_EVERY;
    let mut retry_at = Instant::now();
    loop {
        sleep(LOOK_EVERY / 2).await;
        let Some(shortage) = current_shortage(&member.handle.status_now()) else { continue };
        if stage(shortage) > tried_stage {
            backoff = LOOK_EVERY;
        } else if Instant::now() < retry_at {
            continue;
        }

        let begun = Instant::now();
        tried_stage = stage(shortage);
        if let Some(revision) = find_cure(&member, shortage).await
            && lasts(&member, shortage).await
            && member.compact(revision).await
        {
            warn!(member.logger, "compacted history before the end of its retention, because space is short";
                "revision" => revision.get(), "used_percent" => shortage.percent(), "of_quota" => shortage.is_quota);
            member.tell(SpaceInput::CompactedEarly(shortage));
            tried_stage = 0;
        }
        retry_at = Instant::now() + backoff + begun.elapsed() * PAUSE_FACTOR;
        backoff = BACKOFF_MAX.min(backoff * 2);
    }
}

/// Returns the majority's shortage, if this member leads and no compaction has happened since it was measured.
fn current_shortage(status: &MemberStatus) -> Option<SpaceUse> {
    let shortage = status.space.shortage?;
    (status.role == RaftRole::Leader && shortage.compacted == status.compacted).then_some(shortage)
}

/// Returns true if nobody has compacted or added space during the search.
async fn lasts(member: &SpaceAccess, shortage: SpaceUse) -> bool {
    let now = member.status().await.as_ref().and_then(current_shortage);
    now.is_some_and(|now| now.compacted == shortage.compacted && stage(now) >= stage(shortage))
}

/// Returns 90, 95 or 100: the highest of these percentages that a shortage has reached.
fn stage(shortage: SpaceUse) -> u64 {
    shortage.percent().min(100) / STAGE_PERCENT * STAGE_PERCENT
}

async fn find_cure(member: &SpaceAccess, shortage: SpaceUse) -> Option<Revision> {
    if let Some(old) = member.revision_aged(SPARED).await
        && let Some(revision) = cure_up_to(member, shortage, old).await
    {
        return Some(revision);
    }

    if stage(shortage) == SpaceUse::SHORT_PERCENT {
        return None;
    }
    cure_up_to(member, shortage, member.status().await?.revision).await
}

/// Finds a revision up to `last` whose compaction lowers the use by one stage, and by two if possible.
async fn cure_up_to(member: &SpaceAccess, shortage: SpaceUse, last: Revision) -> Option<Revision> {
    let above = |percent: u64| shortage.used_bytes.saturating_sub(shortage.limit_bytes / 100 * percent);
    let needed_bytes = above(stage(shortage) - STAGE_PERCENT);
    let wanted_bytes = above(stage(shortage) - 2 * STAGE_PERCENT);

    let search =
        member.with_tables(move |tables| tables.revision_freeing(shortage.compacted, last, wanted_bytes));
    let (revision, freed_bytes) = search.await?;
    (freed_bytes >= needed_bytes).then_some(revision)
}
