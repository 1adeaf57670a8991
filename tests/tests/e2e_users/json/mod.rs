//! Tests of the native API in JSON, below `/v1/api`.

mod calls;
mod conditions;
mod connection;
mod logins;
mod streams;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connection::JsonConnection;
use serde_json::{Value, json};

fn base64(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

/// Returns the code and the certainty in the `details` of an error.
fn code_and_certainty(error: &Value) -> (&str, &str) {
    let field = |name: &str| error["details"][name].as_str().unwrap_or_else(|| panic!("{error}"));
    (field("code"), field("certainty"))
}

/// Opens a session. Returns its id and its secret, as the request of `FollowSession` and `Close`.
async fn open_session(connection: &mut JsonConnection) -> Value {
    let opened = connection.call("Sessions/Open", json!({ "timeout_ms": 600_000 })).await;
    json!({ "session": opened["session"], "secret": opened["secret"] })
}

/// Creates a pool with one shard, and joins it. Returns the request of `FollowMember`.
async fn join_new_pool(connection: &mut JsonConnection, pool: &str, session: &Value) -> Value {
    connection.call("Pools/Create", json!({ "pool": base64(pool), "shards": { "slots": 1 } })).await;
    let member = json!({ "pool": base64(pool), "instance": base64("one"), "session": session["session"] });
    connection.call("Pools/Join", member.clone()).await;
    member
}
