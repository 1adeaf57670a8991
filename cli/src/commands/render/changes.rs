//! Waits until something that a rendering has read has changed, and until a burst of changes has ended.

use super::view::{TemplateData, TemplateInput};
use futures::StreamExt;
use futures::future::ready;
use futures::stream::{self, BoxStream};
use oarlock_client::{Observed, Result, WatchItem};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Time without a change that ends a burst.
const QUIET_TIME: Duration = Duration::from_millis(200);
/// Longest wait for the end of a burst.
const BURST_MAX: Duration = Duration::from_secs(1);
/// Largest number of watches. Each takes one of the connection's streams, which reads need, too.
const WATCHES_MAX: usize = 64;
/// Interval of renderings while not everything is watched.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns when the next rendering is due: after a burst of changes of the view, or after `pause` without a change.
pub async fn wait(view: Option<&TemplateData>, pause: Duration) {
    let Some(view) = view else { return sleep(pause).await };
    let is_all_watched = view.values.len() + view.leaders.len() <= WATCHES_MAX;
    let pause = if is_all_watched { pause } else { pause.min(POLL_INTERVAL) };
    let mut changes = stream::select_all(watches(view).take(WATCHES_MAX)).chain(stream::pending());
    match timeout(pause, changes.next()).await {
        Ok(Some(Ok(()))) => {
            let burst = async { while timeout(QUIET_TIME, changes.next()).await.is_ok() {} };
            let _ = timeout(BURST_MAX, burst).await;
        }
        // The watch was refused, or its start is compacted. The next rendering reports whatever also hinders reads.
        Ok(Some(Err(_))) => sleep(POLL_INTERVAL).await,
        Ok(None) | Err(_) => {}
    }
}

/// Starts a watch for each input of the view. Each has an item whenever its input changes.
fn watches(view: &TemplateData) -> impl Iterator<Item = BoxStream<'static, Result<()>>> {
    let next_revision = view.revision.unwrap_or_default() + 1;
    let of_keys = view.values.keys().filter_map(TemplateInput::range).map(move |range| {
        let items = view.client.watch(range).from(next_revision).start();
        let changes = items.filter(|item| ready(matches!(item, Ok(WatchItem::Events(_)) | Err(_))));
        changes.map(|item| item.map(drop)).boxed()
    });
    let of_leaders = view.leaders.iter().map(move |(election, leader)| {
        let rendered = leader.clone().map_or(Observed::Vacant, Observed::Leader);
        let observed = view.client.election(election.clone()).observe();
        let changes =
            observed.skip_while(move |seen| ready(seen.as_ref().is_ok_and(|seen| *seen == rendered)));
        changes.map(|seen| seen.map(drop)).boxed()
    });
    of_leaders.chain(of_keys)
}
