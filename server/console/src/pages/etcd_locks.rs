//! Locks and elections of etcd's clients.
//!
//! Each client writes the key `NAME/LEASE`, with its lease's id in hexadecimal. Of all keys below `NAME/`, the one that
//! was created first holds the lock.

use super::key::key_address;
use crate::error::PageResult;
use crate::text::name;
use crate::visit::Visit;
use crate::widgets::TableColumn::{Number, Text};
use crate::widgets::{PAGE_ROWS, Tone, notice, session_link, short_table};
use maud::{Markup, html};
use oarlock_types::SessionId;
use oarlock_types::command::{KeyRange, KeyValue};

/// Number of keys that are read below a lock's name.
const KEYS_MAX: usize = 1000;

/// The keys below the name of a lock.
pub struct EtcdLockKeys {
    /// The keys, oldest first; empty if none of them is a claim on this lock.
    pub queue: Vec<KeyValue>,
    /// True if more keys follow that were not read.
    pub is_partial: bool,
}

/// Returns the name of the lock that a key claims; `None` if it is an ordinary key.
pub fn lock_of(key: &[u8], owner: SessionId) -> Option<&[u8]> {
    if owner == SessionId(0) {
        return None;
    }
    key.strip_suffix(format!("/{:x}", owner.0).as_bytes()).filter(|lock| !lock.is_empty())
}

/// Reads the keys of a lock.
pub async fn read(visit: &Visit, lock: &[u8]) -> PageResult<EtcdLockKeys> {
    let reply = visit.records(KeyRange::prefix(&[lock, b"/"].concat()), KEYS_MAX, true).await?;
    let mut queue = reply.records;
    if !queue.iter().any(|record| lock_of(&record.key, record.owner) == Some(lock)) {
        queue.clear();
    }
    queue.sort_by_key(|record| record.create_revision);
    Ok(EtcdLockKeys { queue, is_partial: reply.more })
}

/// Shows the holder and the queue.
pub fn holder_and_queue(keys: &EtcdLockKeys) -> Markup {
    let row = |(position, record): (usize, &KeyValue)| {
        html! {
            td { @if keys.is_partial { "unknown" } @else if position == 0 { "holds" } @else { "waits" } }
            td { a href=(key_address(&record.key)) { (name(&record.key)) } }
            td { (session_link(record.owner)) }
            td.n { (record.create_revision.0) }
        }
    };
    let rows: Vec<Markup> = keys.queue.iter().take(PAGE_ROWS).enumerate().map(row).collect();
    let columns = [Text("State"), Text("Key"), Text("Session"), Number("Created in revision")];
    html! {
        @if keys.is_partial {
            (notice(Tone::Warning, "Incomplete", html! { "The lock has more keys than this page reads. The oldest one holds it." }))
        } @else {
            p {
                "A client of etcd holds this lock, or leads this election. To take it away, end the holder's session."
            }
        }
        (short_table("Keys of the lock", &columns, &rows, keys.queue.len()))
    }
}
