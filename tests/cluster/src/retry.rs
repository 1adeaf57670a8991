//! Repeats calls while a cluster has no leader.

use crate::PATIENCE;
use std::future::Future;
use std::time::{Duration, Instant};
use tonic::{Code, Response, Status};

/// Repeats `attempt` while its status is `UNAVAILABLE`. Use it only for calls that may take effect twice.
///
/// # Errors
/// The error of the last attempt.
pub async fn call<T, F, Fut>(attempt: F) -> Result<Response<T>, Status>
where
    F: Fn() -> Fut,
    Fut: Future<Output = Result<Response<T>, Status>>,
{
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            answered => return answered,
        }
    }
}
