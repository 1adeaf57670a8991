//! Watches whose next frame has no room in the ledger.
//!
//! Such a watch keeps only the size of its frame. The frame is built again after that much has been reserved, so
//! waiting costs neither memory nor reads.

use super::hub::{AddressedFrame, Hub};
use super::subscription::Subscription;
use super::{StateReader, WatchId};
use crate::core::client_room::ClientRoom;
use oarlock_types::Revision;
use std::collections::BTreeMap;

/// Size of a frame that needs no reservation. The connection's credit limits such frames.
const SMALL_FRAME_BYTES: usize = 1 << 10;
/// The same size for frames with grants of locks or shards.
const GRANT_FRAME_BYTES: usize = 16 << 10;
/// Limit on the waiting watches that ask for room in one turn.
const ATTEMPTS_PER_TURN: usize = 256;

/// The work for which a watch needs room.
#[derive(Clone, Copy, Debug)]
pub(super) enum RoomPurpose {
    /// A frame that is built within one turn.
    Frame,
    /// A revision that is collected over several turns.
    LargeRevision(Revision),
}

/// The waiting watches, which are in no other queue. Connections take turns, each with its smallest frame.
#[derive(Debug, Default)]
pub(super) struct WatchRoomQueue {
    /// Watches by connection and needed bytes.
    waiting: BTreeMap<(u64, usize, WatchId), RoomPurpose>,
    /// Connection whose turn is next.
    next_conn: u64,
    /// Bytes that are already reserved for the first frame of the watch that is being resumed.
    pub(super) reserved: Option<usize>,
}

impl WatchRoomQueue {
    /// Reserves room for a frame. Without room, the watch waits here, and the caller must drop the frame.
    pub(super) fn reserve(
        &mut self,
        id: WatchId,
        watch: &Subscription,
        bytes: usize,
        room: &dyn ClientRoom,
    ) -> bool {
        let free = if watch.carries_grants() { GRANT_FRAME_BYTES } else { SMALL_FRAME_BYTES };
        let has_room =
            bytes <= self.reserved.take().unwrap_or(free) || room.reserve_response(watch.origin, bytes);
        if !has_room {
            self.add(id, watch, bytes, RoomPurpose::Frame);
        }
        has_room
    }

    /// Lets a watch wait after the ledger has refused it.
    pub(super) fn add(&mut self, id: WatchId, watch: &Subscription, bytes: usize, purpose: RoomPurpose) {
        self.waiting.insert((watch.origin.conn, bytes, id), purpose);
    }

    /// Removes the watch whose turn is next, and returns it with the bytes that it needs.
    fn pop(&mut self) -> Option<(WatchId, usize, RoomPurpose)> {
        let later = self.waiting.range((self.next_conn, 0, WatchId(0))..).next();
        let (conn, bytes, id) = *later.or_else(|| self.waiting.first_key_value())?.0;
        self.next_conn = conn.wrapping_add(1);
        Some((id, bytes, self.waiting.remove(&(conn, bytes, id))?))
    }
}

impl Hub {
    /// Resumes waiting watches that have room now, until about `budget` bytes were read. Returns whether more may be
    /// resumed at once. Otherwise none is left, or the ledger has refused one, which causes another round soon.
    pub(super) fn resume_with_room(
        &mut self,
        budget: usize,
        source: &dyn StateReader,
        out: &mut Vec<AddressedFrame>,
    ) -> bool {
        let mut read = 0;
        let mut first_refused = None;
        for _ in 0..ATTEMPTS_PER_TURN {
            let Some((id, bytes, purpose)) = self.room_queue.pop() else { return false };
            let Some(watch) = self.watches.get(&id) else { continue };
            if !self.connections.may_send(watch.origin.conn, &*self.room) {
                self.connections.park(id, watch);
                continue;
            }

            let has_room = match purpose {
                RoomPurpose::LargeRevision(revision) => self.hold_room_for_revision(id, revision, bytes),
                RoomPurpose::Frame => self.room_queue.reserve(id, watch, bytes, &*self.room),
            };
            if !has_room {
                if first_refused == Some(id) {
                    break;
                }
                first_refused.get_or_insert(id);
            } else if matches!(purpose, RoomPurpose::Frame) {
                self.room_queue.reserved = Some(bytes);
                read += self.advance_or_end(id, source, out);
                self.room_queue.reserved = None;
            }
            if read >= budget {
                return true;
            }
        }
        first_refused.is_none()
    }
}
