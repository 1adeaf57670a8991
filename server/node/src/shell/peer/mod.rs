//! Communication between members: messages in frames over TCP, and snapshots on separate connections.
//!
//! ```text
//! PeerTransport::send ─► PeerQueue (limited; drops when full) ─► one connection per peer ─► listener ─► PeerInbox
//! PeerTransport::send_snapshot ─► manifest, chunks ─► a separate connection ─► SnapshotStore ─► PeerInbox
//! ```
//!
//! Messages of one member arrive in order. Some may be lost, and consensus then sends them again. A snapshot never
//! delays messages, and a slow peer does not affect the others. If the other side belongs to another cluster, uses
//! another protocol or sends invalid data, only that connection is closed, the reason is logged, and the other side
//! gets it as well. `docs/internals/decisions/0002-peer-transport.md` explains why this is not gRPC.
//!
//! Modules in reading order: [`frame`], [`handshake`], [`inbox`], `outgoing`, `admission`, `callers`, `listener`,
//! `snapshot_send`, `snapshot_receive`, [`transport`], [`traffic`], [`probe`], [`empty_member`], `round_trips`,
//! [`site_request`], [`facts`].

mod admission;
mod callers;
pub mod empty_member;
pub mod facts;
pub mod frame;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod handshake;
pub mod inbox;
mod listener;
mod outgoing;
pub mod probe;
mod round_trips;
pub mod site_request;
pub mod snapshot_fetch;
mod snapshot_receive;
mod snapshot_send;
#[cfg(test)]
mod tests;
mod throttle;
pub mod traffic;
pub mod transport;

pub use self::handshake::HandshakeIdentity;
pub use self::inbox::PeerInbox;
pub use self::transport::{PeerTransport, TransportOptions};
