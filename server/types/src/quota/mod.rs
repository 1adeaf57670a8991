//! Quotas: limits, operations, replies and rejections. `oarlock_state::quota` explains how usage is counted.

mod access;
mod audit;
mod rejection;

pub use rejection::{QuotaRejection, QuotaResource};

use crate::command::shown;
use crate::level::Gate;
use bytes::Bytes;
use std::fmt;

/// Value that stands for no limit.
pub const UNLIMITED: u64 = u64::MAX;

/// Scope of a quota: the tenant whose usage it limits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaScope {
    /// Keys with this prefix.
    Prefix(Bytes),
    /// A user.
    User(String),
    /// The znode with this path, and its descendants.
    Znodes(Bytes),
}

impl QuotaScope {
    /// Length of the prefix, the path or the user's name, in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Prefix(name) | Self::Znodes(name) => name.len(),
            Self::User(user) => user.len(),
        }
    }

    /// Returns whether the name is empty. No quota has an empty name.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl fmt::Display for QuotaScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prefix(prefix) => write!(f, "prefix {}", shown(prefix)),
            Self::User(user) => write!(f, "user {}", shown(user.as_bytes())),
            Self::Znodes(path) => write!(f, "znodes {}", shown(path)),
        }
    }
}

/// Amounts of all limited resources: the limits of a quota, or its usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaAmounts {
    /// Keys or znodes.
    pub keys: u64,
    /// Bytes of keys and values, or of the paths, data and access lists of znodes.
    pub bytes: u64,
    /// Sessions.
    pub sessions: u64,
}

/// New limits of a quota. `None` keeps a limit, and [`UNLIMITED`] removes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaLimits {
    /// Keys with the prefix, or znodes.
    pub keys: Option<u64>,
    /// Bytes of these keys and their values, or of these znodes.
    pub bytes: Option<u64>,
    /// Sessions of a user.
    pub sessions: Option<u64>,
}

/// A change of quotas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaOp {
    /// Create a quota, or change its limits.
    Set {
        /// Scope of the quota.
        of: QuotaScope,
        /// The new limits. Those that do not apply to this scope are ignored.
        limits: QuotaLimits,
    },
    /// Remove a quota.
    Remove {
        /// Scope of the quota.
        of: QuotaScope,
    },
    /// Count a limited number of records for new quotas. The leader proposes this until all records are counted.
    Count,
}

impl QuotaOp {
    /// Gate that must be open before this operation may be proposed.
    pub fn gate(&self) -> Option<Gate> {
        match self {
            Self::Set { of: QuotaScope::Znodes(_), .. } | Self::Remove { of: QuotaScope::Znodes(_) } => {
                Some(Gate::ZooKeeper)
            }
            Self::Set { .. } | Self::Remove { .. } | Self::Count => Some(Gate::Quota),
        }
    }

    /// Returns whether the operation does nothing but release what its caller holds.
    pub fn only_releases(&self) -> bool {
        false
    }

    /// Returns whether the operation is accepted although the disk is nearly full.
    pub fn is_allowed_when_full(&self) -> bool {
        true
    }

    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::Set { of, limits: _ } | Self::Remove { of } => of.len(),
            Self::Count => 0,
        }
    }
}

/// A query about quotas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaQuery {
    /// List all quotas.
    List,
}

impl QuotaQuery {
    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::List => 0,
        }
    }
}

/// A quota with its usage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaInfo {
    /// Scope of the quota.
    pub of: QuotaScope,
    /// Limits.
    pub limits: QuotaAmounts,
    /// Usage, as far as it is counted.
    pub used: QuotaAmounts,
    /// True if all records are counted. Until then, the quota rejects nothing.
    pub is_counted: bool,
}

/// Usage of all quotas together, without their names, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaUsage {
    /// Number of quotas.
    pub count: u64,
    /// Number of quotas that have reached a limit.
    pub full: u64,
    /// Usage of the quota that is nearest to a limit, in percent.
    pub most_percent: u64,
}
