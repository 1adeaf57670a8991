//! The client APIs of a member, called doors, and the code that they share.
//!
//! A door (`native`, `etcd`, `discovery`, `rest`) speaks one protocol: it checks the form of a request, converts it, submits it
//! to the member and converts the reply. No door uses another one.

pub mod ask;
pub mod auth;
pub mod diagnosis;
pub mod discovery;
pub mod etcd;
#[cfg(any(test, fuzzing))]
mod fuzzing;
pub mod http_api;
pub mod json;
pub mod metrics;
pub mod native;
pub mod pools;
pub mod port;
pub mod rest;
#[cfg(test)]
mod test_schemas;
