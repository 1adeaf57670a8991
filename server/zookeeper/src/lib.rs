//! ZooKeeper's protocol, so that its clients run on Oarlock unmodified.
//!
//! A *frame* is a length of four bytes and a body in [jute](oarlock_types::tree::jute). The first frame of a connection
//! opens a session or reattaches to one. Each later one is a request, and the replies come in the same order.
//!
//! | file | contents |
//! | --- | --- |
//! | `handshake`, `request`, `response` | frames as bytes |
//! | `login`, `sasl` | identities that a connection proves |
//! | `liveness` | keep-alives, and the time for which a client may be told that its session lives |
//! | [`connection`] | the order of requests, and what happens after a refusal |
//! | `port`, `socket`, `output`, `memory` | listeners, the task of a connection, its writes, and its charges |
//! | `kerberos` | logins with tickets |
//! | `four_letter`, `dump`, `shared_answer` | `ruok`, `mntr` and the other words for monitoring |
//!
//! Only the last three rows use sockets, files, clocks or random numbers. The simulator runs the rest.

pub mod connection;
mod dump;
mod four_letter;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod handshake;
mod kerberos;
mod liveness;
mod login;
mod memory;
mod output;
mod port;
mod request;
mod response;
mod sasl;
mod shared_answer;
mod socket;

pub use kerberos::KerberosAcceptor;
pub use kerberos::names::check_name_rules;
pub use port::{ZooKeeperPort, ZooKeeperPortSetup};
