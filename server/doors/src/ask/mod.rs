//! Access to the member for work that takes more than one reply: streams, reads in pages, and watches. Used by all
//! doors and by the planner of pools.
//!
//! | file | holds |
//! | --- | --- |
//! | [`outbox`] | messages that wait to be sent on a stream, their sizes and limits |
//! | [`offer`] | submits a stream's requests in order, and waits while the member is busy |
//! | [`pages`] | reads a range of any size in pages, at one revision |
//! | [`attached`] | reads all keys of a session in pages |
//! | [`follow`] | a watch for code that reads the state and then follows its changes |
//!
//! Nothing here knows a protocol. Refusals are returned unchanged, and each door converts them to its own errors.

pub mod attached;
pub mod follow;
pub mod offer;
pub mod outbox;
pub mod pages;
