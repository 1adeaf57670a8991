//! The threads, clocks and sockets around the [core](crate::core).
//!
//! | module | holds |
//! | --- | --- |
//! | [`lifecycle`] | start of a member |
//! | [`runtime`] | the threads and tasks of a running member |
//! | [`handle`] | access for doors, which are the APIs |
//! | [`mailbox`] | the queue of requests and messages for the core, with limits for each tenant |
//! | [`peer`] | connections between members |
//! | [`audit`] | the audit log |

pub mod audit;
pub mod handle;
pub mod lifecycle;
pub mod mailbox;
pub mod peer;
pub mod runtime;
