//! Finds the locks and elections of etcd's clients, which are keys and so are in no list of locks.
//!
//! Each client writes the key `NAME/LEASE`, with its lease's id in hexadecimal. The key that was created first holds.

use crate::output::escaped_line;
use oarlock_client::{Client, KeyValue, prefix};
use std::collections::BTreeMap;

/// Largest number of keys that are searched.
const KEYS_MAX: u64 = 10_000;
/// Largest number of locks that a note names.
const NAMED_MAX: usize = 20;

/// Returns the name of the lock or election that a key claims; `None` for an ordinary key.
pub fn claimed_name(record: &KeyValue) -> Option<&[u8]> {
    if record.owner == 0 {
        return None;
    }
    record.key.strip_suffix(format!("/{:x}", record.owner).as_bytes())
}

/// Describes the client of etcd that holds this name, if there is one and the caller may read its key.
pub async fn describe_holder(client: &Client, name: &str) -> Option<String> {
    let page = client.range(prefix(format!("{name}/"))).keys_only().limit(KEYS_MAX).all().await.ok()?;
    let claims = page.records.iter().filter(|record| claimed_name(record) == Some(name.as_bytes()));
    let first = claims.min_by_key(|record| record.create_revision)?;
    let holder = client.get(first.key.clone()).await.ok()??;
    Some(format!(
        "a client of etcd does: value \"{}\", session {}",
        escaped_line(&holder.value),
        holder.owner
    ))
}

/// Names on standard error what etcd's clients hold below a prefix. Without permission to read the keys, says nothing.
pub async fn mention_holders(client: &Client, start: &str) {
    let read = client.range(prefix(start.to_owned())).keys_only().limit(KEYS_MAX);
    let Ok(page) = read.all().await else { return };
    let mut queues: BTreeMap<&[u8], Vec<&KeyValue>> = BTreeMap::new();
    for record in &page.records {
        if let Some(name) = claimed_name(record) {
            queues.entry(name).or_default().push(record);
        }
    }
    for (name, queue) in queues.iter().take(NAMED_MAX) {
        let Some(holder) = queue.iter().min_by_key(|record| record.create_revision) else { continue };
        let name = escaped_line(name);
        eprintln!(
            "a client of etcd holds or leads {name}: session {}, {} waiting",
            holder.owner,
            queue.len() - 1
        );
    }
    if queues.len() > NAMED_MAX {
        eprintln!("clients of etcd hold or lead {} more", queues.len() - NAMED_MAX);
    }
    if page.count == KEYS_MAX {
        eprintln!("only {KEYS_MAX} keys were searched for locks and elections of etcd's clients");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_etcds_queue_ends_in_its_lease() {
        let of = |key: &'static str, owner| KeyValue { key: key.into(), owner, ..KeyValue::default() };
        assert_eq!(claimed_name(&of("report/1f", 0x1f)), Some(&b"report"[..]));
        assert_eq!(claimed_name(&of("report/0", 0)), None);
        assert_eq!(claimed_name(&of("report/x", 7)), None);
    }
}
