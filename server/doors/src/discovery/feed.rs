//! Fills the cache: reads all records of the registry at one revision, then follows a watch. After an
//! interruption it reads everything again; meanwhile the cache serves the data that it has.

use super::cache::Cache;
use super::table::ServiceTable;
use crate::ask::follow::{Feed, FeedMessage};
use crate::ask::pages::PagedRead;
use futures::FutureExt;
use futures::future::BoxFuture;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, Refusal, WatchSpec};
use oarlock_node::shell::handle::Handle;
use oarlock_proto::registry;
use oarlock_types::command::{KeyRange, RangeQuery};
use oarlock_types::event::Keyspace;
use oarlock_types::{Caller, Query, Revision};
use slog::{Logger, debug, warn};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;

/// Interval at which a quorum is asked for the current revision, to find out whether the cache is up to date.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// Time to wait for the first answer of a quorum before the registry is read without one. With that answer, the
/// first response can state a small age; without it, the age is unknown.
const FIRST_PROBE: Duration = Duration::from_millis(500);
/// Timeout of a read in milliseconds: longer than an election, shorter than the usual timeout of HTTP clients.
pub const READ_MS: u32 = 3_000;
/// Timeout in milliseconds for asking a quorum.
const PROBE_MS: u32 = 2_000;
/// Pause before the registry is read again.
const PAUSE: Duration = Duration::from_millis(200);
/// Time after which a registry that did not fit is read again, unless it has shrunk by half before.
const REFILL_EVERY: Duration = Duration::from_secs(30);

/// Fills the cache, and keeps it up to date for as long as the node runs.
pub async fn run(cache: Arc<Cache>, handle: Handle, logger: Logger) {
    let mut is_refill = false;
    loop {
        let ended = follow(&cache, &handle, is_refill).await;
        is_refill = matches!(ended, Ok(FollowEnd::RefillDue));
        match ended {
            Ok(FollowEnd::RefillDue) => cache.read(|table| {
                warn!(logger, "the registry does not fit; remove instances, or raise --memory-limit-bytes";
                    "too_many_services" => table.lacks_services(), "too_large" => table.cut_short().first());
            }),
            Ok(FollowEnd::Compacted) => {
                debug!(logger, "a compaction has overtaken the watch of the registry")
            }
            Err(refusal) => debug!(logger, "the registry is read again"; "reason" => %refusal),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn is_incomplete(table: &ServiceTable) -> bool {
    table.lacks_services() || !table.cut_short().is_empty()
}

/// Reason to read the registry again.
enum FollowEnd {
    Compacted,
    /// The cache lacks instances, which may fit by now.
    RefillDue,
}

/// Reads the registry and follows its changes.
async fn follow(cache: &Cache, handle: &Handle, is_refill: bool) -> Result<FollowEnd, Refusal> {
    let confirmed = tokio::time::timeout(FIRST_PROBE, probe(handle)).await.ok().flatten();
    // A serializable read from this member's own state, which needs no leader.
    let whole = KeyRange::prefix(registry::PREFIX.as_bytes());
    let mut pages =
        PagedRead::of(RangeQuery::of(whole.clone()), Consistency::Serializable).within(READ_MS).restartable();
    let mut table = cache.empty_table();
    while let Some(page) = pages.next(handle, &Caller::Server).await? {
        table.add_page(page);
    }

    // If services still find no room, the old table is better: it has the oldest ones, not the first by name.
    let table = Some(table).filter(|table| !(is_refill && table.lacks_services()));
    let revision = table.as_ref().map_or_else(|| cache.read(ServiceTable::through), ServiceTable::through);
    if let Some((asked, _)) = confirmed.filter(|(_, known)| revision >= *known) {
        cache.confirm(asked);
    }
    if let Some(table) = table {
        cache.replace(table);
    }

    let mut feed = Feed::open(handle, Caller::Server, WatchSpec::of(Keyspace::Kv, whole, revision.next()))?;
    // The last answer of a quorum that the cache has not reached yet: when it was asked, and its revision then.
    let mut confirmed: Option<(Instant, Revision)> = None;
    let mut clock = tokio::time::interval(PROBE_EVERY);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut probing: Option<BoxFuture<'_, Option<(Instant, Revision)>>> = None;
    let refill_at = Instant::now() + REFILL_EVERY;
    let mut peak_bytes = 0;
    loop {
        if let Some(bytes) = cache.read(|table| is_incomplete(table).then(|| table.bytes())) {
            peak_bytes = bytes.max(peak_bytes);
            if bytes < peak_bytes / 2 || Instant::now() >= refill_at {
                return Ok(FollowEnd::RefillDue);
            }
        }
        tokio::select! {
            news = feed.next() => {
                match news? {
                    FeedMessage::Events { events, through } => cache.apply(&events, through),
                    FeedMessage::Progress { through } => cache.pass(through),
                    FeedMessage::Created => {}
                    FeedMessage::EventsLost => return Ok(FollowEnd::Compacted),
                }
                // The cache has reached the revision that a quorum confirmed, so it was up to date when the
                // quorum was asked.
                if let Some((asked, _)) = confirmed.take_if(|(_, revision)| cache.revision() >= *revision) {
                    cache.confirm(asked);
                }
            }
            probed = answer(&mut probing) => {
                probing = None;
                if probed.is_some() {
                    confirmed = probed;
                    feed.ask_progress()?;
                }
            }
            _ = clock.tick(), if probing.is_none() => probing = Some(probe(handle).boxed()),
        }
    }
}

/// Waits for the answer of a quorum. Never completes if none was asked.
async fn answer<T>(asked: &mut Option<BoxFuture<'_, T>>) -> T {
    match asked {
        Some(asked) => asked.await,
        None => std::future::pending().await,
    }
}

/// Asks a quorum for the current revision. Returns when it was asked, and the revision; `None` if no quorum
/// answered.
async fn probe(handle: &Handle) -> Option<(Instant, Revision)> {
    let asked = Instant::now();
    let read = MemberRequest::Read {
        query: Query::Conditions,
        consistency: Consistency::Linearizable,
        timeout_ms: PROBE_MS,
    };
    match handle.call_as(&Caller::Server, read).await {
        Ok(MemberReply::Answer { revision, .. }) => Some((asked, revision)),
        Ok(_) | Err(_) => None,
    }
}
