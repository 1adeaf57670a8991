//! Writes of ZooKeeper's clients. The checks are in ZooKeeper's order, so that a request with several faults gets the
//! same error. The size of a request is the only limit on data and on multis.

use crate::entry::overlay::EntryOverlay;
use crate::tree::{ClientTree, create, execute, permanent, store};
use bytes::Bytes;
use oarlock_types::limits::ACL_BYTES_MAX;
use oarlock_types::tree::acl::{self, Identities};
use oarlock_types::tree::{BadTreeRequest, CreateZnode, TreeOp, TreeRejection, TreeReply, path};

/// Executes one operation in the open transaction, if the access lists permit it.
pub(crate) fn execute_for_client(
    overlay: &mut EntryOverlay,
    identities: &Identities,
    op: &TreeOp,
) -> Result<TreeReply, TreeRejection> {
    let tree = ClientTree::new(overlay, overlay.counters.level, identities);
    match op {
        TreeOp::Create(create) => {
            create::check_kind(create)?;
            let parent = parent(&create.path)?;
            let acl = acl_to_store(&create.path, &create.acl, identities)?;
            let above = tree.permitted_head(&parent, acl::CREATE)?;
            create::create_below(overlay, &above, &CreateZnode { acl, ..create.clone() })
        }
        TreeOp::Delete { path, version } => {
            let parent = parent(path)?;
            if permanent::is(path) {
                return Err(TreeRejection::BadArguments {
                    path: path.clone(),
                    reason: BadTreeRequest::Permanent,
                });
            }
            tree.permitted_head(&parent, acl::DELETE)?;
            let znode =
                store::head(overlay, path).ok_or_else(|| TreeRejection::NoNode { path: path.clone() })?;
            execute::delete(overlay, path, &znode, *version)
        }
        TreeOp::SetData { path, data, is_null, version } => {
            path::validate(path)?;
            let znode = tree.permitted_head(path, acl::WRITE)?;
            execute::set_data(overlay, path, znode, (!is_null).then_some(data), *version)
        }
        TreeOp::SetAcl { path, acl, version } => {
            path::validate(path)?;
            let acl = acl_to_store(path, acl, identities)?;
            let znode = tree.permitted(path, acl::ADMIN)?;
            execute::set_acl(overlay, path, znode, &acl, *version)
        }
        TreeOp::Check { path, version } => {
            path::validate(path)?;
            execute::check(path, &tree.permitted_head(path, acl::READ)?, *version)
        }
        TreeOp::Multi(ops) => execute::multi(ops, |op| execute_for_client(overlay, identities, op)),
        // Only the leader removes idle znodes.
        TreeOp::DeleteIdle { path, .. } => Err(TreeRejection::NoAuth { path: path.clone() }),
        // ZooKeeper's protocol has no such operation.
        TreeOp::Restore(restore) => Err(TreeRejection::NoAuth { path: restore.path.clone() }),
    }
}

/// Returns the text before the last slash. The rest of the path is checked later.
fn parent(path: &Bytes) -> Result<Bytes, TreeRejection> {
    let reason = match path.iter().rposition(|byte| *byte == b'/') {
        _ if path.contains(&0) => BadTreeRequest::BadCharacter,
        Some(slash) => return Ok(path.slice(..slash.max(1))),
        None => BadTreeRequest::PathNotAbsolute,
    };
    Err(TreeRejection::BadArguments { path: path.clone(), reason })
}

fn acl_to_store(path: &Bytes, acl: &Bytes, identities: &Identities) -> Result<Bytes, TreeRejection> {
    acl::to_store(acl, identities, ACL_BYTES_MAX)
        .ok_or_else(|| TreeRejection::InvalidAcl { path: path.clone() })
}
