//! Finds out from a lock's history whether a claim has lost its hold, or was revoked.
//!
//! A revocation leaves the session alive, and the state forgets the claim. So only the history can keep a repeated request
//! from taking the lock again.

use super::lock_session::LockSession;
use crate::ask::follow::{Feed, FeedMessage};
use crate::http_api::HttpApiError;
use oarlock_node::core::request::{EventFilter, WatchSpec};
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;
use oarlock_types::lock::LockEvent;
use oarlock_types::{Caller, Cause, Revision};
use std::time::Duration;
use tokio::time::sleep;

/// Pause before a watch that is behind is asked for its progress again.
const PROGRESS_PAUSE: Duration = Duration::from_millis(5);

/// Result of a search in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClaimHistory {
    /// The claim has lost no hold, and has left the queue only by its own request.
    Intact,
    /// The claim has lost a hold, or was revoked while it waited.
    Ended,
    /// The history is compacted.
    Unknown,
}

/// Watches the session's claim after a revision.
pub(super) fn watch(session: &LockSession, after: Revision) -> Result<Feed, HttpApiError> {
    // The server's rights tell the caller no more than the reply to its request does.
    let name = KeyRange::Key(session.name.clone());
    let whole_lock = WatchSpec::of(Keyspace::Lock, name, Revision(after.get() + 1));
    let spec = WatchSpec { concern: EventFilter::Claim(session.claim()), ..whole_lock };
    Ok(Feed::open(&session.caller.handle, Caller::Server, spec)?)
}

/// Searches the events of the session's claim after one revision, at least up to another one.
pub(super) async fn search(
    session: &LockSession,
    after: Revision,
    up_to: Revision,
) -> Result<ClaimHistory, HttpApiError> {
    if up_to <= after {
        return Ok(ClaimHistory::Intact);
    }

    let mut feed = watch(session, after)?;
    loop {
        match feed.next().await? {
            FeedMessage::Created => feed.ask_progress()?,
            FeedMessage::EventsLost => return Ok(ClaimHistory::Unknown),
            FeedMessage::Progress { through } if through >= up_to => return Ok(ClaimHistory::Intact),
            FeedMessage::Progress { .. } => {
                sleep(PROGRESS_PAUSE).await;
                feed.ask_progress()?;
            }
            FeedMessage::Events { events, through } => {
                let has_ended = events.iter().any(|event| match event.lock() {
                    Some(LockEvent::Lost { claim, .. }) => *claim == session.claim(),
                    Some(LockEvent::Left { claim, .. }) => {
                        *claim == session.claim() && event.cause != Cause::Request
                    }
                    Some(_) | None => false,
                });
                if has_ended {
                    return Ok(ClaimHistory::Ended);
                }
                if through >= up_to {
                    return Ok(ClaimHistory::Intact);
                }
            }
        }
    }
}
