//! DNS server for service discovery: A, AAAA, SRV and TXT records of registered instances, over UDP and TCP.
//!
//! [`server`] reads a packet from its socket, [`responder`] checks whether it may be answered, [`reply`] decodes it
//! and encodes the reply, and [`zone`] finds the records, with the help of [`names`] and [`records`]. Only a
//! query for a leader waits for the member.
//!
//! The server is authoritative for its own domain and refuses all other names. DNS clients cannot authenticate,
//! so while authentication is enabled the server refuses all queries, unless anonymous access is configured.

mod datagrams;
mod names;
mod rates;
mod records;
mod reply;
mod responder;
mod server;
mod tcp_shares;
#[cfg(test)]
mod tests;
mod zone;

pub use responder::{DnsOutcome, DnsResponder};
pub use server::Sockets;
pub use zone::Zone;
