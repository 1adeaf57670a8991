//! Names for the audit log: changes of quotas, and the objects that they refer to.

use super::{QuotaOp, QuotaQuery, QuotaScope};
use crate::audit::{AuditedNames, AuditedOperation};
use crate::command::KeyRange;

impl QuotaOp {
    /// Name and category of the operation in the audit log; `None` if only the server itself proposes it.
    pub fn audited_operation(&self) -> Option<AuditedOperation> {
        Some(AuditedOperation::administration(match self {
            Self::Set { .. } => "set_quota",
            Self::Remove { .. } => "remove_quota",
            Self::Count => return None,
        }))
    }

    /// Adds the objects that the operation refers to.
    pub fn add_audited_names(&self, names: &mut AuditedNames) {
        match self {
            Self::Set { of, .. } | Self::Remove { of } => match of {
                QuotaScope::Prefix(prefix) => names.keys(&KeyRange::prefix(prefix)),
                QuotaScope::User(user) => names.text_if_any("user", user),
                QuotaScope::Znodes(path) => names.znode_subtree(path),
            },
            Self::Count => {}
        }
    }
}

impl QuotaQuery {
    /// Name and category of the operation in the audit log.
    pub fn audited_operation(&self) -> Option<AuditedOperation> {
        Some(AuditedOperation::usage("read_quotas"))
    }

    /// Adds the objects that the query refers to.
    pub fn add_audited_names(&self, _: &mut AuditedNames) {}
}
