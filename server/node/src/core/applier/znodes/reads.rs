//! Executes a read or watch request of a ZooKeeper client, in several rounds if it is long.
//!
//! Znodes cannot be read at an earlier revision. So a long list of children is collected in pages, and the changes in
//! between are applied to it. It is then the list of the revision at which the last page was read.

use super::children_cache::ChildrenCache;
use super::{ZnodeClient, ZnodeWatchRights};
use crate::core::client_room::ClientRoom;
use crate::core::request::{
    Origin, Refusal, WatchFrame, ZnodeChange, ZnodeEvent, ZnodePart, ZnodeRead, ZnodeRequest, ZnodeWatch,
};
use crate::core::watch::MachineReader;
use crate::core::watch::hub::AddressedFrame;
use crate::core::watch::znodes::ZnodeWatchTable;
use bytes::Bytes;
use oarlock_state::tree::{ClientTree, DescendantCount};
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::limits::KEY_BYTES_MAX;
use oarlock_types::tree::{TreeQuery, TreeRejection, TreeReply, path};
use oarlock_types::{Query, Rejection, Revision};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Limit on the bytes of a reply.
const REPLY_BYTES_MAX: usize = 64 << 20;
/// Bytes of data that count as one record of a round.
const BYTES_PER_RECORD: usize = 4_096;
/// Memory of a collected name or result beside its content, in bytes.
pub(super) const ITEM_BYTES: usize = 64;
/// Number of cached names that take as long to send as one record takes to read.
const CACHED_NAMES_PER_RECORD: usize = 32;

/// A reply, or `None` if the request needs another turn.
type Step<E> = Result<Option<TreeReply>, E>;

/// Everything that a request needs for one turn.
pub(super) struct ReadContext<'a> {
    pub(super) state: MachineReader<'a>,
    pub(super) origin: Origin,
    pub(super) client: &'a mut ZnodeClient,
    pub(super) table: &'a mut ZnodeWatchTable,
    pub(super) children_cache: &'a mut ChildrenCache,
    pub(super) room: &'a dyn ClientRoom,
    /// Room that the reply already has.
    pub(super) reserved_bytes: usize,
    /// Size of the largest reply that may ask for room in this turn.
    pub(super) turn_bytes_max: usize,
    /// Size of the reply once it is complete, whether it has found room or not.
    pub(super) reply_bytes: Option<usize>,
    /// Records that a long request may still examine in this turn.
    pub(super) budget: usize,
    pub(super) out: &'a mut Vec<AddressedFrame>,
}

impl ReadContext<'_> {
    fn tree(&self) -> ClientTree<'_> {
        ClientTree::new(self.state.view, self.state.machine.level(), &self.client.identities)
    }

    fn spend(&mut self, records: usize) {
        self.budget = self.budget.saturating_sub(records);
    }

    fn check_user(&self, path: &Bytes) -> Result<(), Rejection> {
        self.client.check_user(self.state, &KeyRange::Key(path.clone()))
    }

    fn check_user_for(&self, watch: ZnodeWatch, path: &Bytes) -> Result<(), Rejection> {
        self.check_user(path)?;
        if watch != ZnodeWatch::Recursive {
            return Ok(());
        }
        let descendants = [path.strip_suffix(b"/").unwrap_or(path), b"/"].concat();
        self.client.check_user(self.state, &KeyRange::prefix(&descendants))
    }

    fn watch(&mut self, watch: ZnodeWatch, path: &Bytes) {
        // No znode has a longer path, so the watch could only take memory.
        if path.len() <= KEY_BYTES_MAX {
            self.table.add(self.origin.conn, path, watch);
        }
    }

    /// Returns a complete reply if there is room for it.
    fn admit(&mut self, reply: Option<TreeReply>) -> Option<TreeReply> {
        let bytes = reply.as_ref()?.content_bytes();
        self.reply_bytes = Some(bytes);
        let missing = bytes.saturating_sub(self.reserved_bytes);
        let has_room =
            missing == 0 || bytes <= self.turn_bytes_max && self.room.reserve_response(self.origin, missing);
        if has_room { reply } else { None }
    }

    /// Sets a watch from an earlier connection, or fires it if its change came after the revision `seen`.
    fn renew(&mut self, watch: ZnodeWatch, path: &Bytes, seen: Revision) {
        // Clients ignore an error here, and believe that they watch. So the watch is set, and fires once it is permitted.
        if self.check_user_for(watch, path).is_err() {
            self.client.watch_rights = ZnodeWatchRights::Incomplete;
            return self.watch(watch, path);
        }
        let change = match (watch, self.tree().unchecked_stat(path)) {
            (ZnodeWatch::Data | ZnodeWatch::Children, None) => ZnodeChange::Deleted,
            (ZnodeWatch::Data, Some(stat)) if stat.mzxid > seen => ZnodeChange::DataChanged,
            (ZnodeWatch::Children, Some(stat)) if stat.pzxid > seen => ZnodeChange::ChildrenChanged,
            (ZnodeWatch::Creation, Some(_)) => ZnodeChange::Created,
            _ => return self.watch(watch, path),
        };
        let event = ZnodeEvent { change, path: path.clone(), revision: None };
        self.out.push((Origin { conn: self.origin.conn, tag: 0 }, WatchFrame::Znode(event)));
    }
}

/// A request with the data that it has collected so far.
#[derive(Debug)]
pub(super) struct ZnodeReading {
    request: ZnodeRequest,
    progress: ReadProgress,
    /// Size that the reply had when it found no room.
    pub(super) needed_bytes: usize,
    /// Room that is reserved for the next turn.
    pub(super) reserved_bytes: usize,
    /// True while the read waits for its turn to collect a large reply, or has it.
    pub(super) is_large: bool,
}

#[derive(Debug, Default)]
struct ReadProgress {
    /// Number of watches that were renewed.
    renewed: usize,
    /// Results of the reads of a multi-read.
    results: Vec<Result<TreeReply, TreeRejection>>,
    /// Bytes of `results`, or of `ephemerals`.
    bytes: usize,
    children: Option<PartialChildren>,
    count: Option<DescendantCount>,
    ephemerals: Vec<Bytes>,
}

/// The children of a znode up to a name.
#[derive(Debug, Default)]
struct PartialChildren {
    parent: Bytes,
    last_read: Bytes,
    names: BTreeSet<Bytes>,
    bytes: usize,
}

impl ZnodeReading {
    pub(super) fn new(request: ZnodeRequest) -> Self {
        Self {
            request,
            progress: ReadProgress::default(),
            needed_bytes: 0,
            reserved_bytes: 0,
            is_large: false,
        }
    }

    /// Reserves the room that the reply has lacked, before it is built again.
    pub(super) fn reserve(&mut self, room: &dyn ClientRoom, origin: Origin) -> bool {
        let has_room = self.needed_bytes == 0 || room.reserve_response(origin, self.needed_bytes);
        self.reserved_bytes = if has_room { self.needed_bytes } else { 0 };
        has_room
    }

    /// Returns true for a read whose reply may be large although it takes only one turn.
    pub(super) fn copies_much_at_once(&self, state: MachineReader<'_>, client: &ZnodeClient) -> bool {
        let ZnodeRequest::Read(ZnodeRead { part, path, .. }) = &self.request else { return false };
        match part {
            ZnodePart::Data => ClientTree::new(state.view, state.machine.level(), &client.identities)
                .unchecked_stat(path)
                .is_some_and(|stat| stat.data_length as usize > BYTES_PER_RECORD),
            ZnodePart::Acl => true,
            ZnodePart::Stat | ZnodePart::Children | ZnodePart::DescendantCount => false,
        }
    }

    /// Memory of the collected data, in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        let ReadProgress { results, bytes, children, ephemerals, .. } = &self.progress;
        let of_children =
            children.as_ref().map_or(0, |children| children.bytes + ITEM_BYTES * children.names.len());
        bytes + ITEM_BYTES * (results.len() + ephemerals.len()) + of_children
    }

    /// Drops the collected data, which is read again later. Watches that were renewed stay so.
    pub(super) fn drop_data(&mut self) {
        self.progress = ReadProgress { renewed: self.progress.renewed, ..ReadProgress::default() };
    }

    /// Applies a change of the tree to a list of children that is being collected.
    pub(super) fn note_change(&mut self, path: &Bytes, change: ZnodeChange) {
        let Some(children) = &mut self.progress.children else { return };
        let Some((parent, name)) = path::split(path) else { return };
        if parent != children.parent || name > &children.last_read[..] {
            return;
        }
        match change {
            ZnodeChange::Created => drop(children.names.insert(Bytes::copy_from_slice(name))),
            ZnodeChange::Deleted => drop(children.names.remove(name)),
            ZnodeChange::DataChanged | ZnodeChange::ChildrenChanged => {}
        }
    }

    /// Takes a turn. A request that is not long needs only one, whatever the budget is, if its reply finds room.
    pub(super) fn advance(&mut self, context: &mut ReadContext<'_>) -> Step<Refusal> {
        if context.budget == 0 && self.request.may_be_long() {
            return Ok(None);
        }
        if self.is_large && self.held_bytes() > context.room.response_bytes_max() {
            return Err(Rejection::from(TreeRejection::ReplyTooLarge).into());
        }

        let progress = &mut self.progress;
        match &self.request {
            ZnodeRequest::Read(read) => return progress.read_and_watch(context, read),
            ZnodeRequest::MultiRead(reads) => {
                let reply = progress.multi_read(context, reads)?;
                return Ok(context.admit(reply));
            }
            ZnodeRequest::Ephemerals { prefix } => {
                let reply = progress.ephemerals(context, prefix)?;
                return Ok(context.admit(reply));
            }
            ZnodeRequest::SetWatches { seen, watches } => {
                for (watch, path) in &watches[progress.renewed..] {
                    if context.budget == 0 {
                        return Ok(None);
                    }
                    context.spend(1);
                    context.renew(*watch, path, *seen);
                    progress.renewed += 1;
                }
            }
            ZnodeRequest::AddWatch(watch, path) => {
                context.check_user_for(*watch, path)?;
                context.watch(*watch, path);
            }
            ZnodeRequest::CheckWatch(watch, path) | ZnodeRequest::RemoveWatch(watch, path)
                if !context.table.has(context.origin.conn, path, *watch) =>
            {
                return Err(Rejection::from(TreeRejection::NoWatcher).into());
            }
            ZnodeRequest::CheckWatch(..) => {}
            ZnodeRequest::RemoveWatch(watch, path) => context.table.remove(context.origin.conn, path, *watch),
            ZnodeRequest::Attach { .. } | ZnodeRequest::Identify(_) | ZnodeRequest::ListWatches => {
                return Err(Refusal::Invalid { what: "a client cannot make this request".to_owned() });
            }
        }
        Ok(Some(TreeReply::Checked))
    }
}

impl ReadProgress {
    fn read_and_watch(&mut self, context: &mut ReadContext<'_>, read: &ZnodeRead) -> Step<Refusal> {
        context.check_user(&read.path)?;
        // Room comes first: the event of a watch must not precede the reply that has set it.
        let step = self.read(context, read).map(|reply| context.admit(reply));
        let watch = match (read.part, &step) {
            _ if !read.watch => None,
            (ZnodePart::Stat | ZnodePart::Data, Ok(Some(_))) => Some(ZnodeWatch::Data),
            (ZnodePart::Stat, Err(TreeRejection::NoNode { .. })) => Some(ZnodeWatch::Creation),
            (ZnodePart::Children, Ok(Some(_))) => Some(ZnodeWatch::Children),
            _ => None,
        };
        if let Some(watch) = watch {
            context.watch(watch, &read.path);
        }
        Ok(step.map_err(Rejection::from)?)
    }

    fn read(&mut self, context: &mut ReadContext<'_>, read: &ZnodeRead) -> Step<TreeRejection> {
        let tree = context.tree();
        Ok(match read.part {
            ZnodePart::Stat => Some(TreeReply::Exists(tree.exists(&read.path)?)),
            ZnodePart::Data => Some(tree.data(&read.path)?),
            ZnodePart::Acl => Some(tree.acl(&read.path)?),
            ZnodePart::Children => self.children(context, &read.path)?,
            ZnodePart::DescendantCount => {
                tree.stat(&read.path)?;
                let count = self.count.get_or_insert_with(|| DescendantCount::new(&read.path));
                count.advance(context.state.view, &mut context.budget).map(TreeReply::Count)
            }
        })
    }

    fn children(&mut self, context: &mut ReadContext<'_>, parent: &Bytes) -> Step<TreeRejection> {
        // Taken first: after an error, the next read of a multi-read must not continue this list.
        let earlier = self.children.take();
        // Reading the stat also checks the access list.
        let stat = context.tree().stat(parent)?;

        let names = if let Some(names) = context.children_cache.get(parent, &stat) {
            context
                .spend(1 + names.len() / CACHED_NAMES_PER_RECORD + encoded_bytes(&names) / BYTES_PER_RECORD);
            names
        } else {
            let Some(names) = self.scan_children(context, parent, earlier)? else { return Ok(None) };
            context.children_cache.put(parent, &stat, &names);
            names
        };
        debug_assert_eq!(names.len(), stat.num_children as usize, "the list has followed every change");
        Ok(Some(TreeReply::Children { names, more: false, stat }))
    }

    /// Reads the next page of children. Returns all names after the last page.
    fn scan_children(
        &mut self,
        context: &mut ReadContext<'_>,
        parent: &Bytes,
        earlier: Option<PartialChildren>,
    ) -> Result<Option<Arc<[Bytes]>>, TreeRejection> {
        let after = earlier.as_ref().map_or(&[][..], |earlier| &earlier.last_read);
        let (page, more) = context.tree().children(parent, after, context.budget)?;
        context.spend(page.len().max(1) + encoded_bytes(&page) / BYTES_PER_RECORD);
        if earlier.is_none() && !more {
            return Ok(Some(page.into()));
        }

        let mut all =
            earlier.unwrap_or_else(|| PartialChildren { parent: parent.clone(), ..Default::default() });
        all.bytes += encoded_bytes(&page);
        if all.bytes > REPLY_BYTES_MAX {
            return Err(TreeRejection::ReplyTooLarge);
        }
        all.last_read = page.last().cloned().unwrap_or_default();
        all.names.extend(page);
        if more {
            self.children = Some(all);
            return Ok(None);
        }
        Ok(Some(all.names.into_iter().collect()))
    }

    fn multi_read(&mut self, context: &mut ReadContext<'_>, reads: &[ZnodeRead]) -> Step<Rejection> {
        for read in &reads[self.results.len()..] {
            if context.budget == 0 {
                return Ok(None);
            }
            context.check_user(&read.path)?;
            let Some(result) = self.read(context, read).transpose() else { return Ok(None) };
            let bytes = result.as_ref().map_or(0, TreeReply::content_bytes);
            context.spend(1 + bytes / BYTES_PER_RECORD);
            self.add_bytes(bytes)?;
            self.results.push(result);
        }
        Ok(Some(TreeReply::MultiRead(std::mem::take(&mut self.results))))
    }

    fn ephemerals(&mut self, context: &mut ReadContext<'_>, prefix: &Bytes) -> Step<Rejection> {
        let query = Query::Tree(TreeQuery::GetEphemerals {
            session: context.client.session,
            prefix: prefix.clone(),
            after: self.ephemerals.last().cloned().unwrap_or_default(),
            limit: context.budget as u64,
        });
        let QueryReply::Tree(TreeReply::Ephemerals { paths, more }) =
            context.state.machine.read(context.state.view, &query)?
        else {
            unreachable!("the state answers a query for ephemeral znodes with their paths");
        };
        context.spend(paths.len().max(1) + encoded_bytes(&paths) / BYTES_PER_RECORD);
        self.add_bytes(encoded_bytes(&paths))?;
        self.ephemerals.extend(paths);
        Ok((!more).then(|| TreeReply::Ephemerals { paths: std::mem::take(&mut self.ephemerals), more }))
    }

    fn add_bytes(&mut self, bytes: usize) -> Result<(), TreeRejection> {
        self.bytes += bytes;
        if self.bytes > REPLY_BYTES_MAX { Err(TreeRejection::ReplyTooLarge) } else { Ok(()) }
    }
}

/// Bytes of these names in a reply, each with its length.
fn encoded_bytes(names: &[Bytes]) -> usize {
    names.iter().map(|name| size_of::<i32>() + name.len()).sum()
}
