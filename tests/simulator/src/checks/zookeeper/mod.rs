//! Checks of the guarantees for ZooKeeper's clients.
//!
//! | module | contents |
//! | --- | --- |
//! | [`tree`] | the znodes at every revision, by which the replies are judged |
//! | [`writes`] | writes take effect in order, without gaps, and not after a reconnect |
//! | [`reads`] | reads never go back, and events come between the right replies |
//!
//! The checks of sessions and of ephemeral keys cover these clients, too.
//!
//! Source: Hunt et al., "ZooKeeper: wait-free coordination for Internet-scale systems" (2010), section 2.3.

pub mod reads;
pub mod tree;
pub mod writes;
