//! ZooKeeper's znode tree as replicated state.
//!
//! A znode is a path with data, an access list and a [`ZnodeStat`](oarlock_types::tree::ZnodeStat). Its parent exists,
//! `/` always exists, and an ephemeral znode has no children. The revision of the transaction is the zxid.
//!
//! Where ZooKeeper's 32-bit counters would wrap, this tree keeps 64 bits and shows a wrapped number only where the
//! protocol has no space for more: the `version` fields of [`ZnodeStat`](oarlock_types::tree::ZnodeStat) have 32 bits,
//! while the suffix of sequential names simply grows beyond ten digits.
//!
//! Events are in ZooKeeper's order: first the change of the znode, then the change of its parent's children. Changes of
//! access lists reach no watch.
//!
//! Requests, replies and paths are in `oarlock_types::tree`. Modules in reading order: `layout` and `records` (what is
//! stored), `permanent`, `store`, `execute`, `create`, `read`, `outcome`, `check`. `client_write` and
//! `client_read` add the access lists and the order of checks that ZooKeeper's clients expect. `events`, `subtree` and
//! `restore` let operators read and undo changes.

mod check;
mod client_read;
mod client_write;
mod create;
mod events;
mod execute;
mod import;
mod layout;
mod outcome;
mod permanent;
mod read;
mod records;
mod restore;
mod store;
mod subtree;

pub(crate) use check::check;
pub use client_read::{ClientTree, DescendantCount};
pub(crate) use client_write::execute_for_client;
pub(crate) use events::copies_data;
pub(crate) use execute::{execute, remove_ephemeral, token};
pub use import::{ImportedZnode, TreeImport};
pub use layout::is_children_counts;
pub(crate) use layout::znode as znode_key;
pub(crate) use read::read;
pub(crate) use records::ZnodeRecord;
pub(crate) use store::head;

use bytes::Bytes;
use oarlock_types::quota::QuotaAmounts;
use oarlock_types::tree::acl;

/// The amounts that the record of a znode takes of a quota. Built-in znodes and the open access list are free.
pub(crate) fn quota_amounts(path: &[u8], record: &Bytes) -> QuotaAmounts {
    amounts_of(path, &ZnodeRecord::decode(record))
}

fn amounts_of(path: &[u8], znode: &ZnodeRecord) -> QuotaAmounts {
    let acl_bytes = if acl::is_open(&znode.acl) { 0 } else { znode.acl.len() };
    let (keys, path_bytes) = if permanent::is(path) { (0, 0) } else { (1, path.len()) };
    let bytes = (path_bytes + znode.data_bytes() + acl_bytes) as u64;
    QuotaAmounts { keys, bytes, sessions: 0 }
}
