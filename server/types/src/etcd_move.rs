//! The move of a running etcd: a cluster follows it revision by revision, and then takes its place.
//!
//! ```text
//! Following ── Seal ──► Sealed ── Open ──► Opened
//!     ▲                   │
//!     └───── Cancel ──────┘
//! ```
//!
//! **Invariant:** at most one of the two takes writes. Each *attempt* to switch freezes etcd with an alarm of its own.
//! The cluster opens only in the present attempt, and an alarm is disarmed only after the log has ended its attempt.

use crate::audit::{AuditedNames, AuditedOperation};
use crate::auth::{Duty, RequiredRight};
use crate::command::KeyValue;
use crate::ids::{Revision, SessionId};
use crate::level::Gate;
use crate::limits::SESSION_TIMEOUT_MS_MAX;
use crate::size;
use bytes::Bytes;

/// Timeout of a lease that keys name, but that etcd has not listed. In etcd such keys never expire. No listed lease has
/// this timeout, because etcd counts whole seconds.
pub const UNLISTED_LEASE_MS: u64 = SESSION_TIMEOUT_MS_MAX - 1;

/// Progress of the move, as the state stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdMove {
    /// Id of the cluster of etcd.
    pub etcd_cluster_id: u64,
    /// Checksum of etcd's users and roles at the import. Later changes have no events, and forbid the switch.
    pub users_checksum: u64,
    /// Number of attempts to switch that were cancelled.
    pub attempt: u64,
    /// The phase.
    pub phase: EtcdMovePhase,
}

/// Phase of the move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdMovePhase {
    /// etcd serves, and this cluster's data may be stale.
    Following,
    /// etcd is frozen, and this cluster has all its revisions and leases.
    Sealed,
    /// This cluster serves. There is no return to the other phases.
    Opened {
        /// Log time of the opening, from which each imported lease has its whole time to live.
        log_ms: u64,
    },
}

impl EtcdMove {
    /// Log time of the opening; `None` before it.
    pub fn opened_ms(&self) -> Option<u64> {
        match self.phase {
            EtcdMovePhase::Opened { log_ms } => Some(log_ms),
            EtcdMovePhase::Following | EtcdMovePhase::Sealed => None,
        }
    }
}

/// A change of one key in etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdChange {
    /// The key got this record.
    Put(KeyValue),
    /// The key was deleted.
    Delete {
        /// The key.
        key: Bytes,
        /// Revision of the deletion.
        revision: Revision,
    },
}

impl EtcdChange {
    /// The key.
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Put(KeyValue { key, .. }) | Self::Delete { key, .. } => key,
        }
    }

    /// Revision of the change.
    pub fn revision(&self) -> Revision {
        match self {
            Self::Put(KeyValue { mod_revision: revision, .. }) | Self::Delete { revision, .. } => *revision,
        }
    }

    /// Size of the key and the value.
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::Put(record) => record.key.len() + record.value.len(),
            Self::Delete { key, .. } => key.len(),
        }
    }
}

/// A step of the move. Each can be repeated, and several programs may send them at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdMoveOp {
    /// Apply whole revisions of etcd. Those that the state has are skipped, and the others must follow without a gap.
    Replay(Vec<EtcdChange>),
    /// Set the times to live of leases, in milliseconds; zero for one that etcd does not list.
    SetLeases(Vec<(SessionId, u64)>),
    /// Compact as far as etcd has, or up to the present revision if that is lower.
    Compact(Revision),
    /// Record that the state equals that of the frozen etcd.
    Seal {
        /// The attempt whose alarm has frozen etcd.
        attempt: u64,
        /// etcd's revision.
        revision: Revision,
        /// Checksum of etcd's leases.
        leases_checksum: u64,
    },
    /// Serve clients, because etcd has stopped.
    Open {
        /// The attempt that has sealed the state.
        attempt: u64,
    },
    /// End the present attempt, so that etcd may take writes again.
    Cancel,
}

impl EtcdMoveOp {
    /// Gate that must be open before this operation may be proposed.
    pub fn gate(&self) -> Option<Gate> {
        Some(Gate::EtcdMove)
    }

    /// Returns whether the operation does nothing but release what its caller holds.
    pub fn only_releases(&self) -> bool {
        false
    }

    /// Returns whether the operation is accepted although the disk is nearly full. A full cluster must not take etcd's
    /// place, unless etcd may have stopped already.
    pub fn is_allowed_when_full(&self) -> bool {
        !matches!(self, Self::Replay(_) | Self::Seal { .. })
    }

    /// Rights that the caller needs.
    pub fn required_rights(&self) -> Vec<RequiredRight<'_>> {
        vec![RequiredRight::Duty(Duty::Administration)]
    }

    /// Estimated heap memory in bytes; see [`size`].
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::Replay(changes) => size::list_bytes(changes, EtcdChange::content_bytes),
            Self::SetLeases(leases) => size::records_bytes(leases, |_| 0),
            Self::Compact(_) | Self::Seal { .. } | Self::Open { .. } | Self::Cancel => 0,
        }
    }

    /// Name and category of the operation in the audit log.
    pub fn audited_operation(&self) -> Option<AuditedOperation> {
        Some(match self {
            Self::Replay(_) | Self::SetLeases(_) | Self::Compact(_) => AuditedOperation::usage("follow_etcd"),
            Self::Seal { .. } => AuditedOperation::administration("seal_etcd_move"),
            Self::Open { .. } => AuditedOperation::administration("open_etcd_move"),
            Self::Cancel => AuditedOperation::administration("cancel_etcd_move"),
        })
    }

    /// Adds the objects that the operation refers to.
    pub fn add_audited_names(&self, names: &mut AuditedNames) {
        if let Self::Replay(changes) = self {
            changes.iter().for_each(|change| names.key(change.key()));
        }
    }
}
