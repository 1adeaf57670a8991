//! Tests of shims: in front of a service that counts executions, while the shims are killed, and in front of services
//! that break connections in various ways.

mod callers;
mod http;
pub(crate) mod kills;
mod operators;
mod passing;
mod replies;
mod service;
mod sites;
mod tls;
mod unchanged;
