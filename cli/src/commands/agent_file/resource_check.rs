//! The health check `resource = "NAME"`, which asks a database or a broker of the agent's file.

use super::Resource;
use crate::error::CommandError;
use oarlock_client::registry::Check;

/// Creates a check that passes while the resource accepts the login and answers.
#[cfg(feature = "atomic")]
pub(super) fn resource_check(resources: &[Resource], name: &str) -> Result<Check, CommandError> {
    use crate::commands::atomic::KnownDatabases;
    use oarlock_atomic::{Domain, Participant};

    let participant = KnownDatabases::from_environment(resources.to_vec(), &[])?.participant(name)?;
    Ok(Check::custom(format!("resource {name}"), move || {
        let participant = participant.clone();
        async move {
            let answer = match participant {
                // This query needs no table, and no right that the agent's resolver does not need anyway.
                Participant::Database(database) => database.prepared(Domain(0)).await.map(drop),
                Participant::Follower(follower) => follower.ping().await,
            };
            answer.map_err(|failure| failure.to_string())
        }
    }))
}

/// Reports that this build has no drivers.
#[cfg(not(feature = "atomic"))]
pub(super) fn resource_check(_resources: &[Resource], _name: &str) -> Result<Check, CommandError> {
    Err(crate::commands::missing_features::no_drivers("agent` with a check of a `[[resource]]"))
}
