//! Order of the responses on a stream of keep-alives.
//!
//! A client renews all its leases on one stream. The response for a lease that is being revoked waits for applying, and
//! must not hold up the others until the client gives them up. Each response names its lease.

use futures::{FutureExt, Stream, StreamExt, future};
use std::time::Duration;

/// Time for which a response keeps its place.
const OVERTAKEN_AFTER: Duration = Duration::from_millis(250);

/// Returns the responses in order, except for late ones. Up to `waiting_max` keep their places, and as many may be late.
#[expect(clippy::async_yields_async, reason = "the second buffer awaits the late responses")]
pub(super) fn overtake_late<F: Future>(
    responses: impl Stream<Item = F>,
    waiting_max: usize,
) -> impl Stream<Item = F::Output> {
    let keep_place = |response: F| async move {
        let mut response = Box::pin(response);
        match tokio::time::timeout(OVERTAKEN_AFTER, &mut response).await {
            Ok(output) => future::ready(output).left_future(),
            Err(_) => response.right_future(),
        }
    };
    responses.map(keep_place).buffered(waiting_max).buffer_unordered(waiting_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_late_response_is_overtaken() {
        let after = |ms: u64| tokio::time::sleep(Duration::from_millis(ms)).map(move |()| ms);
        let responses = futures::stream::iter([30, 4_000, 20, 10]).map(after);
        assert_eq!(overtake_late(responses, 8).collect::<Vec<_>>().await, [30, 20, 10, 4_000]);
    }
}
