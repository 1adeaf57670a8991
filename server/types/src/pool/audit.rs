//! Names for the audit log: operations on shard pools, and the objects that they refer to.

use super::{PoolOp, PoolQuery};
use crate::audit::{AuditedNames, AuditedOperation};

impl PoolOp {
    /// Name and category of the operation in the audit log.
    pub fn audited_operation(&self) -> Option<AuditedOperation> {
        Some(match self {
            Self::Force { .. } => AuditedOperation::administration("force_shard"),
            Self::Delete { force: true, .. } => AuditedOperation::administration("force_pool_deletion"),
            Self::Delete { force: false, .. } => AuditedOperation::usage("delete_pool"),
            Self::Create { .. } => AuditedOperation::usage("create_pool"),
            Self::Join { .. } => AuditedOperation::usage("join_pool"),
            Self::Leave { .. } | Self::Depart { .. } => AuditedOperation::usage("leave_pool"),
            Self::Ready { .. } | Self::Release { .. } | Self::Report { .. } => {
                AuditedOperation::usage("take_part_in_pool")
            }
            Self::SetPolicy { .. }
            | Self::AddShards { .. }
            | Self::RemoveShards { .. }
            | Self::SetMemberState { .. }
            | Self::Pin { .. }
            | Self::SetWeights { .. }
            | Self::Pause { .. }
            | Self::Move { .. }
            | Self::Assign { .. }
            | Self::Elapse => AuditedOperation::usage("change_pool"),
        })
    }

    /// Adds the objects that the operation refers to.
    pub fn add_audited_names(&self, names: &mut AuditedNames) {
        match self {
            Self::Force { pool, shard } | Self::Pin { pool, shard, .. } | Self::Move { pool, shard, .. } => {
                names.text("pool", pool);
                names.text("shard", shard);
            }
            Self::Join { pool, join } => {
                names.text("pool", pool);
                names.text("instance", &join.instance);
            }
            Self::Leave { pool, instance, .. }
            | Self::Depart { pool, instance, .. }
            | Self::Ready { pool, instance, .. }
            | Self::Release { pool, instance, .. }
            | Self::Report { pool, instance, .. }
            | Self::SetMemberState { pool, instance, .. } => {
                names.text("pool", pool);
                names.text("instance", instance);
            }
            Self::Create { pool, .. }
            | Self::SetPolicy { pool, .. }
            | Self::Delete { pool, .. }
            | Self::AddShards { pool, .. }
            | Self::RemoveShards { pool, .. }
            | Self::SetWeights { pool, .. }
            | Self::Pause { pool, .. }
            | Self::Assign { pool, .. } => names.text("pool", pool),
            Self::Elapse => {}
        }
    }
}

impl PoolQuery {
    /// Name and category of the operation in the audit log.
    pub fn audited_operation(&self) -> Option<AuditedOperation> {
        Some(AuditedOperation::usage("read_pool"))
    }

    /// Adds the objects that the query refers to.
    pub fn add_audited_names(&self, names: &mut AuditedNames) {
        match self {
            Self::State { pool } | Self::Shard { pool, .. } => names.text("pool", pool),
            Self::List { prefix, .. } => names.text("pools", prefix),
            Self::NextDue => {}
        }
    }
}
