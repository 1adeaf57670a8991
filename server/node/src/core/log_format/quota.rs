//! Conversion of quota changes.

use super::{FormatError, FormatResult, required};
use oarlock_proto::unstable::log as pb;
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaScope};
use pb::quota::Of;

// Numbers of the kinds.
const SET: u32 = 1;
const REMOVE: u32 = 2;
const COUNT: u32 = 3;

pub(super) fn to_proto(op: &QuotaOp) -> pb::Quota {
    let of_kind = |kind| pb::Quota { kind, ..pb::Quota::default() };
    match op {
        QuotaOp::Set { of, limits: QuotaLimits { keys, bytes, sessions } } => pb::Quota {
            of: Some(of_to_proto(of)),
            keys_max: *keys,
            bytes_max: *bytes,
            sessions_max: *sessions,
            ..of_kind(SET)
        },
        QuotaOp::Remove { of } => pb::Quota { of: Some(of_to_proto(of)), ..of_kind(REMOVE) },
        QuotaOp::Count => of_kind(COUNT),
    }
}

pub(super) fn from_proto(op: pb::Quota) -> FormatResult<QuotaOp> {
    let pb::Quota { kind, of, keys_max: keys, bytes_max: bytes, sessions_max: sessions } = op;
    let of = || required(of, "whose quota it is").map(of_from_proto);
    Ok(match kind {
        SET => QuotaOp::Set { of: of()?, limits: QuotaLimits { keys, bytes, sessions } },
        REMOVE => QuotaOp::Remove { of: of()? },
        COUNT => QuotaOp::Count,
        number => return Err(FormatError::Unknown { what: "a change of quotas", number: number.into() }),
    })
}

fn of_to_proto(of: &QuotaScope) -> Of {
    match of {
        QuotaScope::Prefix(prefix) => Of::Prefix(prefix.clone()),
        QuotaScope::User(user) => Of::User(user.clone()),
        QuotaScope::Znodes(path) => Of::Znodes(path.clone()),
    }
}

fn of_from_proto(of: Of) -> QuotaScope {
    match of {
        Of::Prefix(prefix) => QuotaScope::Prefix(prefix),
        Of::User(user) => QuotaScope::User(user),
        Of::Znodes(path) => QuotaScope::Znodes(path),
    }
}
