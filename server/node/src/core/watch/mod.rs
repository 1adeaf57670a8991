//! Watches: ordered, unique, atomic per revision, resumable, and cheap for all other requests.
//!
//! # States of a watch
//!
//! A watch is a cursor over the events. It is always in one of three states:
//!
//! | state | meaning | found in |
//! | --- | --- | --- |
//! | *synced* | It has received everything up to the current revision. | [`matcher`] |
//! | *behind* | It reads missed events in pages, from memory or from history. | queue of the [`hub`] |
//! | *resyncing* | Its next events were compacted, so it first gets the current records. | queue of the [`hub`] |
//!
//! ```text
//!    start: in the future        in the past         compacted, and resync requested
//!                 │                   │                   │
//!                 ▼   all events sent ▼  all records sent ▼
//!              synced ◄──────────── behind ◄────────── resyncing
//!                 │                 ▲   │                 ▲
//!                 └─────────────────┘   └─────────────────┘
//!           no credit or room, large entry, next events compacted,
//!           or state replaced               and resync requested
//! ```
//!
//! A watch can end in any state: the client cancels it, its connection closes, its user loses the permission, or its
//! next events were compacted and it did not request a resync. Only synced watches cost anything when an entry is
//! applied. While its connection has no credit, a watch that is behind or resyncing is *parked* in [`connections`]
//! instead of the queue. While the ledger has no room for its next frame, it waits in `room_queue`. If its next
//! revision is too large for a page, it waits its turn in [`large_revisions`].
//!
//! # Guarantees
//!
//! **Delivery.** Frames hold whole revisions, in rising order, and each revision is delivered once. A progress frame
//! covers only what was delivered. Events before the start are never delivered, even if the start is in the future.
//! After a snapshot has replaced the state, every watch continues in the new history from its own revision, or ends
//! with "compacted"; it never goes back.
//!
//! **Order of events and replies.** The frames for an applied entry are sent before its replies and before every
//! later reply. So when a reply with revision `r` reaches a connection, the connection's *synced* watches have
//! delivered all events up to `r`. Watches in other states give no such guarantee; the field `through` of their
//! frames tells how far they are.
//!
//! **Flow control.** A connection has credit in bytes, and each frame needs room in the member's ledger of
//! memory. A watch that lacks either falls behind, and its cursor waits. Compaction may
//! remove its next events meanwhile; the client is then told. An entry that concerns very many watches, or has very
//! many changes for one of them, also makes some fall behind, so that other requests need not wait until all are
//! notified.
//!
//! # Files
//!
//! | file | contents |
//! | --- | --- |
//! | [`hub`] | all watches of the member; delivery of an applied entry |
//! | `entry_matches` | the watches that an entry concerns, determined in several turns for a large entry |
//! | [`progress`] | progress frames for watches without events |
//! | [`catchup`] | pages for watches that are behind or resyncing |
//! | [`large_revisions`] | revisions that are too large for a page |
//! | `room_queue` | watches that wait for memory |
//! | [`subscription`], [`frame`] | one watch with its state and filter; its frames |
//! | [`connections`] | credit and watches of each connection |
//! | [`matcher`], [`intervals`] | search for the watches that an event concerns |
//! | `participants` | the same for watches of only some events of a lock or pool |
//! | [`recent`] | the latest events, in memory |
//! | [`znodes`] | the watches of ZooKeeper's clients, which are apart from all this |

pub mod catchup;
pub mod connections;
mod entry_matches;
pub mod frame;
pub mod hub;
pub mod intervals;
pub mod large_revisions;
mod lookup_map;
pub mod matcher;
mod participants;
mod planted_bugs;
pub mod progress;
pub mod recent;
mod room_queue;
pub mod subscription;
pub mod znodes;

#[cfg(test)]
mod tests;

use oarlock_state::{Machine, View};
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::{Query, Rejection, Revision};

/// Access to the replicated state for watches.
pub trait StateReader {
    /// Answers a query from the current state.
    fn read(&self, query: &Query) -> Result<QueryReply, Rejection>;
    /// Current revision.
    fn revision(&self) -> Revision;
    /// Oldest readable revision.
    fn compacted(&self) -> Revision;
    /// A revision up to which no key in the range has changed since `since`. Returns `since` itself if finding out
    /// would take long. Also returns the bytes of large records that were read.
    fn quiet_until(&self, range: &KeyRange, since: Revision) -> (Revision, usize);
}

/// Reads from a state machine and its storage.
#[derive(Clone, Copy)]
pub struct MachineReader<'s> {
    /// The state machine.
    pub machine: &'s Machine,
    /// Storage of the state machine.
    pub view: &'s dyn View,
}

impl StateReader for MachineReader<'_> {
    fn read(&self, query: &Query) -> Result<QueryReply, Rejection> {
        self.machine.read(self.view, query)
    }

    fn revision(&self) -> Revision {
        self.machine.revision()
    }

    fn compacted(&self) -> Revision {
        self.machine.compacted()
    }

    fn quiet_until(&self, range: &KeyRange, since: Revision) -> (Revision, usize) {
        self.machine.unchanged_until(self.view, range, since)
    }
}

/// Id of a watch inside its hub. Never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchId(pub u64);
