//! TCP connections. No other module of the server accepts or opens one.
//!
//! What happens between a socket and its protocol is in one function for each direction: `open` in [`listen`] for
//! incoming connections, and `Dialer::open` in [`dial`] for outgoing ones.

pub mod connection_limit;
pub mod dial;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod listen;
pub mod ports;
mod proxy;
pub mod remote;
pub mod shutdown;
mod stream;

pub use stream::{NetStream, ReadHalf, WriteHalf};
