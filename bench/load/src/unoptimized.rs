//! Warns when the figures of a measurement are those of unoptimized programs.

use crate::login;
use futures::future::join_all;
use std::time::Duration;

/// Time for which a member's status is awaited.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Prints a warning if this program or a member at `endpoints` is not optimized.
pub async fn warn(endpoints: &[String]) {
    let mut programs = members(endpoints).await;
    if cfg!(debug_assertions) {
        programs.insert(0, "this oarlock".to_owned());
    }
    if !programs.is_empty() {
        eprintln!(
            "warning: not optimized, and several times slower than a release: {}. To measure speed, run `make bench`.",
            programs.join(", ")
        );
    }
}

/// Returns the members that say that they are not optimized. Servers that do not answer, such as etcd, are left out.
async fn members(endpoints: &[String]) -> Vec<String> {
    let Ok(client) = login::client().connect_lazy(endpoints.to_vec()) else { return Vec::new() };
    let statuses =
        join_all(endpoints.iter().map(|endpoint| client.status_of(endpoint, STATUS_TIMEOUT))).await;
    let unoptimized = statuses.into_iter().flatten().filter(|status| status.unoptimized);
    unoptimized.map(|status| format!("member {}", status.name)).collect()
}
