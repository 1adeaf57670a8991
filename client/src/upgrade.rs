//! Release level of a cluster: the newest release whose features all members support.
//!
//! The level rises automatically when every member runs the new release. Until then, or while the level is held,
//! members can return to the previous release.

use crate::client::Client;
use crate::credentials::unavailable;
use crate::error::{Error, Result};
use crate::rpc;
use futures::FutureExt;
use oarlock_proto::etcd::etcdserverpb::{
    DowngradeRequest, DowngradeResponse, StatusRequest, downgrade_request::DowngradeAction,
};
use tonic::{Response, Status};

impl Client {
    /// Holds the release level where it is, so that members can return to the previous release. Check the
    /// level afterwards (`upgrade` in [`status_of`](Self::status_of)): a level that has already risen does
    /// not fall.
    ///
    /// Works with members of every release, even before the first one is upgraded, because it sends the same request as
    /// `etcdctl downgrade enable`.
    pub async fn hold_upgrade(&self) -> Result<()> {
        self.find_majority().await?;
        let status =
            self.call(true, |connection| rpc::etcd::status(connection, StatusRequest::default())).await?;
        let version = release_before(&status.version).ok_or_else(|| Error::Unknown {
            message: format!(
                "the member says that its API is of etcd {:?}, which is no release",
                status.version
            ),
        })?;
        self.downgrade(DowngradeAction::Enable, version).await
    }

    /// Lets the release level rise again.
    pub async fn resume_upgrade(&self) -> Result<()> {
        self.find_majority().await?;
        self.downgrade(DowngradeAction::Cancel, String::new()).await
    }

    /// Switches to a member that reaches the majority. Any other would leave the outcome of a write unknown.
    async fn find_majority(&self) -> Result<()> {
        match self.members().await {
            Err(error) if error.is_passing() => Err(unavailable(
                "no member that answers reaches a majority, so nothing was done; see `oarlock status`".into(),
            )),
            // The write tells best why a caller is refused.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn downgrade(&self, action: DowngradeAction, version: String) -> Result<()> {
        let request = DowngradeRequest { action: action.into(), version };
        // A late copy of a cancellation could end a later hold, and the level never falls again.
        let is_repeatable = action == DowngradeAction::Enable;
        let attempt =
            |connection| rpc::etcd::downgrade(connection, request.clone()).map(accept_existing_hold);
        match self.call(is_repeatable, attempt).await {
            Ok(_) => Ok(()),
            // The list of invitations needs the same role.
            Err(error) => Err(error.explained_by(self.invitations()).await),
        }
    }
}

/// Response to a request that holds the level, or lets it rise.
type DowngradeResult = std::result::Result<Response<DowngradeResponse>, Status>;

/// Turns the refusal of a second hold into a success.
fn accept_existing_hold(result: DowngradeResult) -> DowngradeResult {
    match result {
        Err(status) if status.message().ends_with("downgrade job in progress") => {
            Ok(Response::new(DowngradeResponse::default()))
        }
        other => other,
    }
}

/// Returns the previous minor release, the only one to which etcd's API allows a return.
fn release_before(version: &str) -> Option<String> {
    let mut numbers = version.split('.');
    let major: u32 = numbers.next()?.parse().ok()?;
    let minor: u32 = numbers.next()?.parse().ok()?;
    Some(format!("{major}.{}", minor.checked_sub(1)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_before_is_one_minor_number_down() {
        assert_eq!(release_before("3.6.14").as_deref(), Some("3.5"));
        assert_eq!(release_before("3.5.0").as_deref(), Some("3.4"));
        for odd in ["", "3", "3.0.1", "x.y"] {
            assert_eq!(release_before(odd), None, "{odd}");
        }
    }
}
