//! Errors for clients that want to know when there is no leader.
//!
//! With the metadata `hasleader: true`, a client asks for an error from a member that knows no leader, instead of
//! waiting. A stream that is already open ends only after several election timeouts without a leader.

use super::door::EtcdDoor;
use super::errors;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Metadata key with which a client asks for a leader.
const KEY: &str = "hasleader";

/// Returns true if the client asks for a leader.
fn is_required(metadata: &MetadataMap) -> bool {
    metadata.get(KEY).is_some_and(|value| value == "true")
}

/// Refuses a client that asks for a leader while none is known.
///
/// # Errors
/// `etcdserver: no leader`.
pub fn check(door: &EtcdDoor, metadata: &MetadataMap) -> Result<(), Status> {
    if is_required(metadata) && !door.leader_losses().has_leader() {
        Err(errors::NO_LEADER.into())
    } else {
        Ok(())
    }
}

/// Ends `stream` with `etcdserver: no leader` after several election timeouts without a leader, if the client asked for
/// that.
pub fn guard<S: Stream>(door: &Arc<EtcdDoor>, metadata: &MetadataMap, stream: S) -> Guarded<S> {
    let lost = is_required(metadata).then(|| door.leader_losses().next().boxed());
    Guarded { stream: Box::pin(stream), lost, is_over: false }
}

/// A stream that ends with an error after several election timeouts without a leader.
pub struct Guarded<S> {
    stream: Pin<Box<S>>,
    lost: Option<BoxFuture<'static, ()>>,
    is_over: bool,
}

impl<S, T> Stream for Guarded<S>
where
    S: Stream<Item = Result<T, Status>>,
{
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        if let Some(lost) = &mut self.lost
            && lost.as_mut().poll(context).is_ready()
        {
            self.is_over = true;
            return Poll::Ready(Some(Err(errors::NO_LEADER.into())));
        }
        let next = std::task::ready!(self.stream.as_mut().poll_next(context));
        self.is_over = !matches!(next, Some(Ok(_)));
        Poll::Ready(next)
    }
}
