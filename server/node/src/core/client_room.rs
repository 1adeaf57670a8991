//! Memory for clients, as the core sees it. The runtime answers from the member's ledger, and the simulator from its
//! seed. The answers decide when the core serves a client, and never what an entry does.

use crate::core::request::Origin;
use oarlock_base::ledger::{Charge, ClientAccount, MemoryUse};
use std::fmt::Debug;

/// Memory for the core's clients. Without other implementations of its methods, there is no limit.
pub trait ClientRoom: Debug + Send + Sync {
    /// Reserves memory for a reply or a frame, until its sink has got it. After a refusal, another round follows soon.
    fn reserve_response(&self, _origin: Origin, _bytes: usize) -> bool {
        true
    }

    /// Reserves memory for a frame that takes several rounds to build. After a refusal, another round follows soon.
    fn hold_response(&self, origin: Origin, bytes: usize) -> Option<Charge> {
        self.reserve_response(origin, bytes)
            .then(|| ClientAccount::default().charge(MemoryUse::Responses, bytes))
    }

    /// Returns the size of all replies and frames that clients have not taken yet, in bytes.
    fn response_bytes(&self) -> usize {
        0
    }

    /// Returns the size of the largest reply or frame that fits alone, in bytes.
    fn response_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Reserves memory for a connection's watches, until it is released or the connection ends.
    fn reserve_standing(&self, _conn: u64, _bytes: usize) -> bool {
        true
    }

    /// Releases memory of a connection's watches.
    fn release_standing(&self, _conn: u64, _bytes: usize) {}

    /// Returns true if nobody waits for the reply to this request any more.
    fn is_cancelled(&self, _origin: Origin) -> bool {
        false
    }
}

/// Memory without a limit.
#[derive(Debug)]
pub struct UnlimitedRoom;

impl ClientRoom for UnlimitedRoom {}
