//! Rights that are needed for operations on shard pools, and for queries about them.

use super::{PoolJoin, PoolOp, PoolQuery};
use crate::auth::{Duty, RequiredRight, ResourceKind, Right};
use bytes::Bytes;

impl PoolOp {
    /// Rights that the caller needs.
    pub fn required_rights(&self) -> Vec<RequiredRight<'_>> {
        let write = |pool: &Bytes| RequiredRight::to(Right::Write, ResourceKind::Pool, pool);
        match self {
            Self::Join { pool, join: PoolJoin { session, .. } }
            | Self::Leave { pool, session, .. }
            | Self::Depart { pool, session, .. }
            | Self::Ready { pool, session, .. }
            | Self::Release { pool, session, .. }
            | Self::Report { pool, session, .. } => vec![write(pool), RequiredRight::SessionOwner(*session)],
            Self::Delete { force: true, .. } | Self::Force { .. } => {
                vec![RequiredRight::Duty(Duty::Operation)]
            }
            Self::Assign { .. } | Self::Elapse => vec![RequiredRight::Duty(Duty::Administration)],
            Self::Create { pool, .. }
            | Self::SetPolicy { pool, .. }
            | Self::Delete { pool, force: false }
            | Self::AddShards { pool, .. }
            | Self::RemoveShards { pool, .. }
            | Self::SetMemberState { pool, .. }
            | Self::Pin { pool, .. }
            | Self::SetWeights { pool, .. }
            | Self::Pause { pool, .. }
            | Self::Move { pool, .. } => vec![write(pool)],
        }
    }
}

impl PoolQuery {
    /// Rights that the caller needs.
    pub fn required_rights(&self) -> Vec<RequiredRight<'_>> {
        vec![match self {
            Self::List { prefix, .. } => RequiredRight::to_prefix(Right::Read, ResourceKind::Pool, prefix),
            Self::State { pool } | Self::Shard { pool, .. } => {
                RequiredRight::to(Right::Read, ResourceKind::Pool, pool)
            }
            Self::NextDue => RequiredRight::Duty(Duty::Administration),
        }]
    }
}
