//! Error types, distinguished by what the caller should do.

use crate::id::TxId;
use crate::resource::Failure;
use thiserror::Error;

/// Error of a coordinator, a resolver or an operator.
#[derive(Clone, Debug, Error)]
pub enum Error {
    /// The request is invalid and must be changed.
    #[error("{message}")]
    Invalid {
        /// Reason.
        message: String,
    },
    /// Oarlock refused, or did not answer.
    #[error("Oarlock: {0}")]
    Oarlock(#[from] oarlock_client::Error),
    /// A database refused, or did not answer.
    #[error(transparent)]
    Resource(#[from] Failure),
    /// Oarlock does not answer this coordinator, so no transaction could be decided. Try again later.
    #[error("no transaction can begin: {cause}")]
    NotReady {
        /// The reason.
        cause: String,
    },
    /// The cluster is not the one in which the root was set up: it has failed over to another site, was restored from
    /// a backup, or is a copy. The cluster may lack recent decisions.
    #[error(
        "{root} was set up in cluster {expected}, this is cluster {found}: a failover, a restored backup, or a \
         copy. Recent decisions may be missing. If this cluster replaces the old one, confirm it; else use another \
         root"
    )]
    OtherCluster {
        /// Root of the keys.
        root: String,
        /// Id of the cluster that the root belongs to.
        expected: String,
        /// Id of the cluster that answered.
        found: String,
    },
}

/// Reason why a commit did not succeed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum NotCommitted {
    /// The transaction was rolled back: none of its changes happened, and none will.
    #[error("nothing happened: {0}")]
    Aborted(String),
    /// The outcome is unknown. Query it later by [`Coordinator::outcome`](crate::Coordinator::outcome).
    #[error("transaction {0} is not decided yet, or its decision is out of reach. Ask for its outcome later")]
    Undecided(TxId),
}
