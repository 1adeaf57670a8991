//! Rejections because of quotas.

use super::QuotaScope;
use crate::limits::QUOTAS_MAX;
use thiserror::Error;

/// Resource that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum QuotaResource {
    /// Keys or znodes.
    Keys = 1,
    /// Bytes of keys and values.
    Bytes = 2,
    /// Sessions.
    Sessions = 3,
}

impl QuotaResource {
    /// Resource with this number.
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Keys),
            2 => Some(Self::Bytes),
            3 => Some(Self::Sessions),
            _ => None,
        }
    }
}

impl QuotaResource {
    /// The number with the name of the resource, for error messages.
    fn many(self, number: u64, scope: &QuotaScope) -> String {
        let one = match self {
            Self::Keys if matches!(scope, QuotaScope::Znodes(_)) => "znode",
            Self::Keys => "key",
            Self::Bytes => "byte",
            Self::Sessions => "session",
        };
        format!("{number} {one}{}", if number == 1 { "" } else { "s" })
    }
}

/// Reason why a quota rejected a request. Nothing was changed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum QuotaRejection {
    /// The request needs more than the quota allows.
    #[error(
        "the quota of {of} allows {}; {used} are used, and this needs {more} more. Remove some, or have the quota raised",
        counted.many(*limit, of)
    )]
    Exceeded {
        /// Scope of the quota.
        of: QuotaScope,
        /// Resource that would exceed its limit.
        counted: QuotaResource,
        /// Limit of the resource.
        limit: u64,
        /// Used amount.
        used: u64,
        /// Additional amount that the request needs.
        more: u64,
    },
    /// The quota does not exist.
    #[error("there is no quota of {of}; `oarlock quota list` shows all")]
    NotFound {
        /// Scope of the quota.
        of: QuotaScope,
    },
    /// The cluster has the maximum number of quotas.
    #[error("there are {QUOTAS_MAX} quotas, which is the most allowed; remove one first")]
    TooMany,
    /// The quota names no user and no prefix.
    #[error("a quota needs the name of a user, or a prefix of at least one byte")]
    Nameless,
}
