//! Waits for a cluster that is down when a job or a daemon starts.

use crate::args::CommonArgs;
use crate::error::CommandError;
use std::time::Duration;
use tokio::time::Instant;

/// First and longest pause between two attempts. The pause doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// Time that is left for the last attempt.
const LAST_ATTEMPT: Duration = Duration::from_millis(250);

/// Returns how long a command waits for the cluster: for its `--wait`, or else for a `--timeout` that was typed.
pub fn limit(common: &CommonArgs, wait: Option<Duration>) -> Duration {
    wait.or(common.has_timeout_flag().then_some(common.timeout)).unwrap_or_default()
}

/// Returns whether an error may end with the outage.
pub fn is_outage(error: &CommandError) -> bool {
    matches!(error, CommandError::Client(error) if error.is_passing())
}

/// Repeats an attempt while the cluster is out of reach. Only the first attempt may last beyond `limit`. Returns the
/// result, and the whole seconds before its attempt began.
pub async fn outlast<T, F: Future<Output = Result<T, CommandError>>>(
    limit: Duration,
    attempt: impl Fn() -> F,
) -> Result<(T, Duration), CommandError> {
    let begun = Instant::now();
    let mut pause = PAUSE_MIN;
    let mut waited = Duration::ZERO;
    let mut outcome = attempt().await;
    loop {
        let error = match outcome {
            Ok(result) => return Ok((result, waited)),
            Err(error) => error,
        };

        let until_last_attempt = limit.saturating_sub(begun.elapsed() + LAST_ATTEMPT);
        if !is_outage(&error) || until_last_attempt.is_zero() {
            return Err(error);
        }
        if pause == PAUSE_MIN {
            eprintln!("waiting for the cluster: {error}");
        }
        // The jobs of many hosts start in the same second.
        let jittered = pause.mul_f64(rand::random_range(0.5..1.0));
        tokio::time::sleep(jittered.min(until_last_attempt)).await;
        pause = (pause * 2).min(PAUSE_MAX);

        waited = Duration::from_secs(begun.elapsed().as_secs());
        let left = limit.saturating_sub(begun.elapsed());
        outcome = tokio::time::timeout(left, attempt()).await.map_err(|_| error)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_client::Error;
    use oarlock_client::wire::ErrorCode;

    #[tokio::test(start_paused = true)]
    async fn a_cluster_that_returns_just_before_the_limit_is_used() {
        for seconds in 1..30 {
            let limit = Duration::from_secs(seconds);
            let returns_at = Instant::now() + limit - 2 * LAST_ATTEMPT;
            let attempt = || async {
                let down = Error::NotProposed { code: ErrorCode::NoLeader, message: String::new() };
                if Instant::now() < returns_at { Err(down.into()) } else { Ok(()) }
            };
            assert!(outlast(limit, attempt).await.is_ok(), "{limit:?}");
        }
    }
}
