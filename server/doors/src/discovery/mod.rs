//! Service discovery over HTTP and DNS, for clients that have no Oarlock client library. The registry is a set
//! of keys ([`oarlock_proto::registry`]).
//!
//! [`cache`] follows the registry and keeps a [`table`] of all services; [`api`] serves it over HTTP, [`dns`]
//! over DNS. [`filter`] filters instances by health and tags, [`roster`] keeps the result of a filter until the
//! service changes, and [`weighted_sample`] draws instances at random by weight. Discovery has no privileges: every other
//! API sees the same registrations as keys, and can write them. `leader` reads the leader of an election for both.

pub mod api;
pub mod cache;
pub mod dns;
mod feed;
pub mod filter;
mod leader;
pub mod roster;
pub mod table;
pub mod weighted_sample;
