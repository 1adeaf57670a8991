//! site lost: lists the writes that a failover has lost, from the old data of members.

use crate::args::{CommonArgs, LostArgs};
use crate::commands::history::short_value;
use crate::error::CommandError;
use crate::moment::Moment;
use crate::output;
use crate::stop::StopSignal;
use crate::table;
use oarlock_node::recovery::restore::{
    LostAccessChange, LostChange, LostWrite, LostWrites, LostWritesError, lost_writes,
};
use serde_json::{Map, Value, json};

/// Prints the lost writes, oldest first, and a summary on standard error.
pub fn run(common: &CommonArgs, args: &LostArgs) -> Result<(), CommandError> {
    let stop = StopSignal::listen()?;
    let listed = lost_writes(&args.directories, args.after_revision, &|| stop.is_requested());
    let lost = listed.map_err(|error| match error {
        LostWritesError::UnusableDirectory { .. } | LostWritesError::UnknownBreak => {
            CommandError::Usage(error.to_string())
        }
        _ => CommandError::Local(error.to_string()),
    })?;
    let access_changes = lost.access_changes.as_deref().unwrap_or_default();
    if common.is_json() {
        lost.writes.iter().for_each(|write| output::print_json(&to_json(write)));
        access_changes.iter().for_each(|change| output::print_json(&access_json(change)));
    } else if !lost.writes.is_empty() || !access_changes.is_empty() {
        let mut shown =
            table::with_header(&["revision", "time", "user", "change", "name", "value", "committed"]);
        shown.add_rows(lost.writes.iter().map(row).chain(access_changes.iter().map(access_row)));
        table::print(shown, &["user", "value", "time"]);
    }
    eprintln!("{}", summary(&lost));
    Ok(())
}

fn change_word(change: &LostChange) -> &'static str {
    match change {
        LostChange::Put(_) => "put",
        LostChange::Delete => "delete",
        LostChange::PutZnode(_) => "put_znode",
        LostChange::DeleteZnode => "delete_znode",
        LostChange::LockGrant { .. } => "grant_lock",
        LostChange::ShardGrant { .. } => "grant_shard",
    }
}

fn row(write: &LostWrite) -> [String; 7] {
    let value = match &write.change {
        LostChange::Put(value) | LostChange::PutZnode(value) => short_value(value),
        LostChange::Delete | LostChange::DeleteZnode => String::new(),
        LostChange::LockGrant { session } => format!("to session {session}"),
        LostChange::ShardGrant { shard, instance, .. } => {
            format!("{} to {}", output::escaped_line(shard), output::escaped_line(instance))
        }
    };
    [
        write.revision.to_string(),
        if write.stamp_ms == 0 { "-".to_owned() } else { Moment::from_unix_ms(write.stamp_ms).short() },
        output::escaped_line(write.user.as_deref().unwrap_or("-").as_bytes()),
        change_word(&write.change).to_owned(),
        output::escaped_line(&write.name),
        value,
        if write.is_committed { "yes" } else { "unknown" }.to_owned(),
    ]
}

fn access_row(change: &LostAccessChange) -> [String; 7] {
    [
        "-".to_owned(),
        Moment::from_unix_ms(change.stamp_ms).short(),
        output::escaped_line(change.user.as_deref().unwrap_or("-").as_bytes()),
        change.operation.to_owned(),
        output::escaped_line(change.name.as_bytes()),
        output::escaped_line(change.detail.as_bytes()),
        if change.is_committed { "yes" } else { "unknown" }.to_owned(),
    ]
}

fn access_json(change: &LostAccessChange) -> Value {
    json!({
        "revision": null,
        "unix_ms": change.stamp_ms,
        "user": change.user,
        "change": change.operation,
        "known_committed": change.is_committed,
        "name": change.name,
        "detail": change.detail,
    })
}

fn to_json(write: &LostWrite) -> Value {
    let mut object = Map::new();
    object.insert("revision".into(), json!(write.revision));
    object.insert("unix_ms".into(), json!((write.stamp_ms != 0).then_some(write.stamp_ms)));
    object.insert("user".into(), json!(write.user));
    object.insert("change".into(), json!(change_word(&write.change)));
    object.insert("known_committed".into(), json!(write.is_committed));
    let name = &write.name;
    let (fields, session) = match &write.change {
        LostChange::Put(value) => (vec![("key", name), ("value", value)], None),
        LostChange::Delete => (vec![("key", name)], None),
        LostChange::PutZnode(value) => (vec![("path", name), ("value", value)], None),
        LostChange::DeleteZnode => (vec![("path", name)], None),
        LostChange::LockGrant { session } => (vec![("lock", name)], Some(*session)),
        LostChange::ShardGrant { shard, instance, session } => {
            (vec![("pool", name), ("shard", shard), ("instance", instance)], Some(*session))
        }
    };
    fields.into_iter().for_each(|(field, bytes)| output::insert_bytes(&mut object, field, bytes));
    object.extend(session.map(|session| ("session".to_owned(), output::session_id(session))));
    Value::Object(object)
}

fn summary(lost: &LostWrites) -> String {
    let LostWrites { directory, kept_revision, last_revision, incomplete_before, writes, access_changes } =
        lost;
    let mut text = format!(
        "changes after revision {kept_revision}: {}. The log in {} ends at revision {last_revision}",
        writes.len(),
        directory.display()
    );
    let uncertain = writes.iter().filter(|write| !write.is_committed).count();
    if uncertain > 0 {
        text += &format!(
            "\nnot known to be committed: {uncertain}. Their clients may or may not have had an answer"
        );
    }
    text.extend(incomplete_before.map(|revision| {
        format!("\nincomplete: the history before revision {revision} was compacted, so changes before it are missing")
    }));
    match access_changes.as_deref() {
        Some([]) => text + "\nchanges of users, roles and quotas: 0",
        Some(changes) => format!(
            "{text}\nchanges of users, roles and quotas: {}. Repeat them: removed users and old passwords work again",
            changes.len()
        ),
        None => format!(
            "{text}\nnot listed: changes of users, passwords, roles and quotas. Repeat those from just before the \
             failover"
        ),
    }
}
