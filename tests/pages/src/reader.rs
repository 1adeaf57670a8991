//! Definitions that pages use but do not show: imports that the compiler suggests, and parts of a reader's program.

use bytes::Bytes;
use oarlock_client::pool::{Handler, ShardLoss};
pub(crate) use oarlock_client::*;
pub(crate) use std::error::Error;
pub(crate) use std::time::Duration;
use std::time::SystemTime;

/// Sends a request to a service of the reader.
pub(crate) async fn call(_authority: &str) -> std::io::Result<String> {
    Ok(String::new())
}

/// Handler of shards in a reader's program.
pub(crate) struct Carts;

impl Handler for Carts {
    async fn assigned(&self, _shard: Bytes, _token: Token) {}
    async fn drain(&self, _shard: Bytes, _to: Option<Bytes>, _deadline: SystemTime) {}
    async fn lost(&self, _shard: Bytes, _cause: ShardLoss) {}
}
