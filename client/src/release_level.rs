//! Choice between the calls of release level 6 and the files named `fallback`, which do the same with keys while a
//! rolling upgrade has not raised the level yet.

use crate::client::Client;
use crate::error::{Result, wire_error};
use crate::rpc::{self, ResponseFuture};
use oarlock_proto::v1;
use prost::Message;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tonic::metadata::BinaryMetadataValue;
use tonic::{Code, Status};

/// First level with the services `Queues`, `Registry` and `Jobs`, and with `Depart` and `FollowLeader`.
const RECIPE_CALLS_LEVEL: u32 = 6;
/// Time after which a client asks again whether the level has risen.
const RECHECK: Duration = Duration::from_secs(5);

/// Way in which a recipe reaches the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecipeProtocol {
    Calls,
    Fallback,
}

/// The level that a member has last reported.
#[derive(Default)]
pub(crate) struct KnownReleaseLevel(Mutex<Option<ReportedLevel>>);

#[derive(Clone, Copy)]
struct ReportedLevel {
    protocol: RecipeProtocol,
    at: Instant,
    /// Number of the client's recoveries and replacements. Only these can lower the level.
    origins: u32,
}

impl Client {
    /// Returns the protocol that the cluster supports. Asks a member only if the answer may have changed.
    ///
    /// # Errors
    /// No member answers.
    pub(crate) async fn recipe_protocol(&self) -> Result<RecipeProtocol> {
        let known = *self.inner.release_level.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = known.filter(|known| known.origins == self.inner.endpoints.epoch().origins);
        if let Some(ReportedLevel { protocol, at, .. }) = known
            && (protocol == RecipeProtocol::Calls || at.elapsed() < RECHECK)
        {
            return Ok(protocol);
        }

        match self.call(true, |connection| rpc::features::get(connection, v1::GetFeaturesRequest {})).await {
            Ok(features) => Ok(self.note_release_level(features.release_level)),
            Err(error) if error.is_passing() => Err(error),
            // The member is of release 0.5. The fallback also tells best why a caller is refused.
            Err(_) => Ok(self.note_release_level(0)),
        }
    }

    fn note_release_level(&self, level: u32) -> RecipeProtocol {
        let has_calls = level >= RECIPE_CALLS_LEVEL;
        let protocol = if has_calls { RecipeProtocol::Calls } else { RecipeProtocol::Fallback };
        let reported =
            ReportedLevel { protocol, at: Instant::now(), origins: self.inner.endpoints.epoch().origins };
        *self.inner.release_level.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(reported);
        protocol
    }
}

/// Makes the refusal of a member temporary that has not applied the rise of the level yet.
pub(crate) fn retry_if_behind<T: 'static>(response: ResponseFuture<T>) -> ResponseFuture<T> {
    Box::pin(async move { response.await.map_err(unavailable_if_behind) })
}

pub(crate) fn unavailable_if_behind(status: Status) -> Status {
    let Some(mut error) = wire_error(&status).filter(|error| error.code() == v1::ErrorCode::Unimplemented)
    else {
        return status;
    };
    error.set_code(v1::ErrorCode::Unavailable);
    let mut status = Status::new(Code::Unavailable, status.message());
    status
        .metadata_mut()
        .insert_bin("oarlock-error-bin", BinaryMetadataValue::from_bytes(&error.encode_to_vec()));
    status
}
