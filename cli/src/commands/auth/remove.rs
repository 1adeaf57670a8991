//! auth remove: removes a user, or shows what that would end.

use crate::args::CommonArgs;
use crate::error::CommandError;
use crate::output::{self, escaped, say};
use bytes::Bytes;
use oarlock_client::lock::PlaceState;
use oarlock_client::wire::SessionRecord;
use oarlock_client::{Client, Error};
use serde_json::{Value, json};
use std::time::Duration;

/// Sessions that one request reads.
const PAGE: u64 = 1000;

/// A session of the user, and everything that ends with it.
struct UserSession {
    id: u64,
    timeout_ms: u64,
    /// Locks and elections.
    holds: Vec<Bytes>,
    waits: Vec<Bytes>,
    pools: Vec<Bytes>,
    /// Keys and znodes.
    ephemeral: Vec<Bytes>,
}

/// Removes the user, or only shows what that would end.
pub async fn run(common: &CommonArgs, user: &str, dry_run: bool) -> Result<(), CommandError> {
    let client = common.connect().await?;
    if !dry_run {
        client.remove_user(user).await?;
        super::print_result(
            common,
            &json!({ "removed": user }),
            &format!("removed {user}; its sessions end with their own timeouts"),
        );
        return Ok(());
    }
    if client.users().await?.iter().all(|known| known.name != user) {
        return Err(CommandError::NotFound(format!("there is no user {user:?}")));
    }
    let sessions = sessions(&client, user).await?;
    if common.is_json() {
        output::print_json(
            &json!({ "user": user, "sessions": sessions.iter().map(as_json).collect::<Vec<_>>() }),
        );
        return Ok(());
    }
    if sessions.is_empty() {
        say!("{user} has no sessions; nothing else would go");
        return Ok(());
    }
    say!("nobody could keep the sessions of {user} alive any more, and with them would end:");
    for session in &sessions {
        say!("{}", text(session));
    }
    Ok(())
}

async fn sessions(client: &Client, user: &str) -> Result<Vec<UserSession>, CommandError> {
    let (mut found, mut after) = (Vec::new(), 0);
    loop {
        let (page, more) = client.sessions(after, PAGE).await?;
        let Some(last) = page.last().map(|record| record.session) else { return Ok(found) };
        for record in page.iter().filter(|record| record.principal == user) {
            found.extend(read_session(client, record.session).await?);
        }
        if !more {
            return Ok(found);
        }
        after = last;
    }
}

/// Reads a session; `None` if it has ended in the meantime.
async fn read_session(client: &Client, id: u64) -> Result<Option<UserSession>, CommandError> {
    let Some(record) = client.session_record(id).await? else { return Ok(None) };
    let places = match client.locks().of_session(id).await {
        Ok(places) => places,
        Err(Error::Rejected { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let (holds, waits): (Vec<_>, Vec<_>) =
        places.into_iter().partition(|(_, place)| matches!(place.state, PlaceState::Holding { .. }));
    let names = |places: Vec<(Bytes, _)>| places.into_iter().map(|(name, _)| name).collect();
    let SessionRecord { timeout_ms, attached_keys, attached_nodes, attached_pools: pools, .. } = record;
    let ephemeral = attached_keys.into_iter().chain(attached_nodes).collect();
    Ok(Some(UserSession { id, timeout_ms, holds: names(holds), waits: names(waits), pools, ephemeral }))
}

fn text(session: &UserSession) -> String {
    let timeout = Duration::from_millis(session.timeout_ms);
    let lists = [
        ("holds", &session.holds),
        ("waits for", &session.waits),
        ("takes part in the pool", &session.pools),
        ("owns the key or znode", &session.ephemeral),
    ];
    let owned = lists.into_iter().flat_map(|(what, names)| names.iter().map(move |name| (what, name)));
    let owned = owned.map(|(what, name)| format!("\n  {what} {}", escaped(name))).collect::<String>();
    format!("session {}, {timeout:?} after its last keep-alive{owned}", session.id)
}

fn as_json(session: &UserSession) -> Value {
    let names = |names: &[Bytes]| names.iter().map(|name| output::lossless_text(name)).collect::<Vec<_>>();
    json!({
        "session": output::session_id(session.id),
        "timeout_ms": session.timeout_ms,
        "holds": names(&session.holds),
        "waits_for": names(&session.waits),
        "pools": names(&session.pools),
        "ephemeral": names(&session.ephemeral),
    })
}
