//! Queries of the tree.

use crate::entry::counters::Counters;
use crate::keys;
use crate::tree::subtree::SubtreePage;
use crate::tree::{DescendantCount, layout, permanent, store};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::event::Keyspace;
use oarlock_types::ids::SessionId;
use oarlock_types::limits::{RANGE_BYTES_MAX, TXN_OPS_MAX};
use oarlock_types::tree::{BadTreeRequest, TreeQuery, TreeRejection, TreeReply};
use std::ops::ControlFlow;

/// Answers a query.
pub(crate) fn read(
    view: &dyn View,
    counters: &Counters,
    query: &TreeQuery,
) -> Result<TreeReply, TreeRejection> {
    match query {
        TreeQuery::Exists { path } => {
            let znode = store::existing_head(view, path)?;
            Ok(TreeReply::Exists(znode.stat(&store::counts(view, path))))
        }
        TreeQuery::GetData { path } => {
            let znode = store::existing(view, path)?;
            let stat = znode.stat(&store::counts(view, path));
            Ok(TreeReply::Data { data: znode.data, is_null: znode.is_null, stat })
        }
        TreeQuery::GetAcl { path } => {
            let znode = store::existing_head(view, path)?;
            let stat = znode.stat(&store::counts(view, path));
            Ok(TreeReply::Acl { acl: znode.acl, stat })
        }
        TreeQuery::GetChildren { path, after, limit, byte_budget } => {
            let stat = store::existing_head(view, path)?.stat(&store::counts(view, path));
            let (names, more) = children(view, path, after, NameCollector::new(*limit, *byte_budget));
            Ok(TreeReply::Children { names: names.into(), more, stat })
        }
        TreeQuery::GetAllChildrenNumber { path } => {
            store::existing_head(view, path)?;
            Ok(TreeReply::Count(count_below(view, path)))
        }
        TreeQuery::GetEphemerals { session, prefix, after, limit } => {
            let (paths, more) = ephemerals(view, *session, prefix, after, *limit);
            Ok(TreeReply::Ephemerals { paths, more })
        }
        TreeQuery::Idle { after, now_ms, limit } => Ok(idle(view, after, *now_ms, *limit)),
        TreeQuery::List { of, children_after } => {
            Ok(SubtreePage::new(view, counters, of)?.list(children_after.as_ref()))
        }
        TreeQuery::History { of, from } => Ok(SubtreePage::new(view, counters, of)?.history(*from)),
        TreeQuery::MultiRead(queries) => multi_read(view, counters, queries),
    }
}

/// Collects names or paths up to a limit and a byte budget.
pub(super) struct NameCollector {
    limit: u64,
    byte_budget: u64,
    bytes: u64,
    found: Vec<Bytes>,
    more: bool,
}

impl NameCollector {
    /// Creates a collector. A limit of zero means no limit, and a budget of zero means the greatest one.
    pub(super) fn new(limit: u64, byte_budget: u64) -> Self {
        let limit = if limit == 0 { u64::MAX } else { limit };
        let byte_budget = if byte_budget == 0 { RANGE_BYTES_MAX } else { byte_budget };
        Self { limit, byte_budget, bytes: 0, found: Vec::new(), more: false }
    }

    fn add(&mut self, name: &[u8]) -> ControlFlow<()> {
        if self.found.len() as u64 >= self.limit || self.bytes >= self.byte_budget {
            self.more = true;
            return ControlFlow::Break(());
        }
        self.bytes += name.len() as u64;
        self.found.push(Bytes::copy_from_slice(name));
        ControlFlow::Continue(())
    }
}

pub(super) fn children(
    view: &dyn View,
    path: &[u8],
    after: &[u8],
    mut gather: NameCollector,
) -> (Vec<Bytes>, bool) {
    if store::is_untouched(view, path) {
        let names = permanent::children(path).iter().filter(|name| **name > after);
        let _ = names.copied().try_for_each(|name| gather.add(name));
        return (gather.found, gather.more);
    }
    let (from, to) = layout::children_after(path, after);
    let name_at = layout::counts(path).len();
    view.scan(&from, &to, false, &mut |key, _| gather.add(&key[name_at..]));
    (gather.found, gather.more)
}

fn count_below(view: &dyn View, path: &[u8]) -> u64 {
    let mut count = DescendantCount::new(path);
    count.advance(view, &mut { usize::MAX }).expect("no tree has that many znodes")
}

fn ephemerals(
    view: &dyn View,
    session: SessionId,
    prefix: &[u8],
    after: &[u8],
    limit: u64,
) -> (Vec<Bytes>, bool) {
    let (start, to) = keys::attached_span(session, Keyspace::Tree);
    let beyond_after = keys::attached(session, Keyspace::Tree, &[after, &[0]].concat());
    let from = beyond_after.max(keys::attached(session, Keyspace::Tree, prefix));
    let mut gather = NameCollector::new(limit, RANGE_BYTES_MAX);
    view.scan(&from, &to, false, &mut |key, _| match &key[start.len()..] {
        path if path.starts_with(prefix) => gather.add(path),
        _ => ControlFlow::Break(()),
    });
    (gather.found, gather.more)
}

fn idle(view: &dyn View, after: &[u8], now_ms: u64, limit: u64) -> TreeReply {
    let (from, to) = layout::idle_after(after);
    let mut candidates = NameCollector::new(limit.max(1), RANGE_BYTES_MAX);
    view.scan(&from, &to, false, &mut |key, _| candidates.add(&key[1..]));
    let resume_after = candidates.more.then(|| candidates.found.last().cloned()).flatten();
    let nodes = candidates.found.into_iter().filter_map(|path| {
        let (znode, counts) = (store::head(view, &path)?, store::counts(view, &path));
        let idle = znode.is_idle(&counts, now_ms);
        idle.then(|| (path, counts.cversion(), znode.changed.0))
    });
    TreeReply::Idle { nodes: nodes.collect(), resume_after }
}

fn multi_read(
    view: &dyn View,
    counters: &Counters,
    queries: &[TreeQuery],
) -> Result<TreeReply, TreeRejection> {
    let refuse = |reason| TreeRejection::BadArguments { path: Bytes::new(), reason };
    if queries.len() > TXN_OPS_MAX {
        return Err(refuse(BadTreeRequest::TooManyOperations));
    }
    let mut bytes = 0;
    let one = |query: &TreeQuery| {
        if matches!(query, TreeQuery::MultiRead(_)) {
            return Err(refuse(BadTreeRequest::NestedMulti));
        }
        if bytes >= RANGE_BYTES_MAX {
            return Err(TreeRejection::ReplyTooLarge);
        }
        let reply = read(view, counters, query)?;
        bytes += size(&reply);
        Ok(reply)
    };
    Ok(TreeReply::MultiRead(queries.iter().map(one).collect()))
}

/// Approximate size of a reply, in bytes.
fn size(reply: &TreeReply) -> u64 {
    let names = |names: &[Bytes]| names.iter().map(Bytes::len).sum::<usize>();
    let bytes = match reply {
        TreeReply::Data { data, .. } => data.len(),
        TreeReply::Acl { acl, .. } => acl.len(),
        TreeReply::Children { names: found, .. } => names(found),
        TreeReply::Ephemerals { paths, .. } => names(paths),
        TreeReply::Idle { nodes, .. } => nodes.iter().map(|(path, _, _)| path.len()).sum(),
        TreeReply::List { .. } | TreeReply::History(_) => reply.content_bytes(),
        TreeReply::Created { .. }
        | TreeReply::Deleted
        | TreeReply::DataSet(_)
        | TreeReply::AclSet(_)
        | TreeReply::Checked
        | TreeReply::Multi(_)
        | TreeReply::Exists(_)
        | TreeReply::Count(_)
        | TreeReply::Watches(_)
        | TreeReply::MultiRead(_) => 0,
    };
    bytes as u64
}
