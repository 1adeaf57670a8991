//! Differences between the earlier and the present keys: how they are found, printed and stored.

use super::RecordStream;
use crate::args::PrefixRestoreArgs;
use crate::commands::history::short_value;
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use bytes::Bytes;
use futures::TryStreamExt;
use oarlock_client::{Client, Error, KeyValue};
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, IsTerminal, Read, Seek, Write};

/// Number of differences that a terminal shows. Files and pipes get all.
const TERMINAL_LINES_MAX: u64 = 50;

/// A write of one key, with the condition for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedWrite {
    /// The key.
    pub key: Bytes,
    /// Revision of the key's last change when it was shown; 0 if it did not exist.
    pub mod_revision: u64,
    /// The earlier value; `None` deletes the key.
    pub value: Option<Bytes>,
    /// The key had an owner, and gets the time to live of `--ttl` in its place.
    pub expires: bool,
}

/// Number of keys for each action.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreCounts {
    /// Deleted keys that come back.
    pub create: u64,
    /// Keys that get their earlier value.
    pub update: u64,
    /// New keys that are deleted.
    pub delete: u64,
    /// Keys that differ, but are left to their sessions.
    pub skip: u64,
}

impl RestoreCounts {
    /// Number of keys to write.
    pub fn changes(self) -> u64 {
        self.create + self.update + self.delete
    }
}

impl fmt::Display for RestoreCounts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { create, update, delete, skip } = *self;
        match self.changes() {
            0 => write!(out, "nothing to change")?,
            _ => write!(out, "{create} to create, {update} to update, {delete} to delete")?,
        }
        if skip > 0 { write!(out, ", {skip} skipped") } else { Ok(()) }
    }
}

/// The writes of a restore in the order of their keys. They are in a file without a name, which only this user can read
/// and which disappears with the process.
pub struct RestorePlan {
    /// Number of keys for each action.
    pub counts: RestoreCounts,
    file: BufReader<File>,
    unread: u64,
}

impl RestorePlan {
    /// Compares the earlier keys with the present ones, and prints each difference.
    pub async fn make(
        client: &Client,
        [mut earlier, mut present]: [RecordStream; 2],
        args: &PrefixRestoreArgs,
        is_json: bool,
        stop: &StopSignal,
    ) -> Result<Self, CommandError> {
        let mut file = BufWriter::new(tempfile::tempfile().map_err(file_error)?);
        let lines_max = if io::stdout().is_terminal() { TERMINAL_LINES_MAX } else { u64::MAX };
        let mut counts = RestoreCounts::default();
        let mut leases = KnownLeases { client, is_lease: HashMap::new() };
        let (mut next_earlier, mut next_present) = (earlier.try_next().await?, present.try_next().await?);
        while let Some(key) =
            next_earlier.iter().chain(&next_present).map(|record| &record.key).min().cloned()
        {
            if stop.is_requested() {
                return Err(super::interrupted());
            }
            let then = take_key(&key, &mut next_earlier, &mut earlier).await?;
            let now = take_key(&key, &mut next_present, &mut present).await?;
            let difference = KeyDifference { key, then, now };
            let Some(mut action) = difference.action(args) else { continue };
            if !difference.may_be_restored(args, &mut leases).await? {
                action = RestoreAction::Skip;
            }
            if is_json {
                output::print_json(&difference.json(action));
            } else if counts.changes() + counts.skip < lines_max {
                say!("{}", difference.line(action));
            }
            *match action {
                RestoreAction::Create => &mut counts.create,
                RestoreAction::Update => &mut counts.update,
                RestoreAction::Delete => &mut counts.delete,
                RestoreAction::Skip => &mut counts.skip,
            } += 1;
            if action != RestoreAction::Skip {
                store(&mut file, &difference.into_write()).map_err(file_error)?;
            }
        }
        let hidden = (counts.changes() + counts.skip).saturating_sub(lines_max);
        if hidden > 0 && !is_json {
            say!("… and {hidden} more; to see all, add: --dry-run | less");
        }
        let mut file = file.into_inner().map_err(|error| file_error(error.into_error()))?;
        file.rewind().map_err(file_error)?;
        Ok(Self { counts, file: BufReader::new(file), unread: counts.changes() })
    }

    /// Returns the next write; `None` after the last one.
    pub fn next_write(&mut self) -> Result<Option<PlannedWrite>, CommandError> {
        let Some(unread) = self.unread.checked_sub(1) else { return Ok(None) };
        self.unread = unread;
        load(&mut self.file).map(Some).map_err(file_error)
    }
}

/// Takes `next` if it has this key, and then reads the following record into it.
async fn take_key(
    key: &Bytes,
    next: &mut Option<KeyValue>,
    rest: &mut RecordStream,
) -> Result<Option<KeyValue>, CommandError> {
    let taken = next.take_if(|record| record.key == *key);
    if taken.is_some() {
        *next = rest.try_next().await?;
    }
    Ok(taken)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RestoreAction {
    Create,
    Update,
    Delete,
    /// Leave a key of a session alone. Such a key stands for a running program: a restored one would announce a dead
    /// program for ever, and deleting one would take a lock or a registration from a live program.
    Skip,
}

impl RestoreAction {
    fn word(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Skip => "skip",
        }
    }
}

/// The earlier and the present record of a key. At least one of them exists.
struct KeyDifference {
    key: Bytes,
    then: Option<KeyValue>,
    now: Option<KeyValue>,
}

impl KeyDifference {
    /// Decides what happens to the key; `None` if it has its earlier value, or the flags exclude it.
    fn action(&self, args: &PrefixRestoreArgs) -> Option<RestoreAction> {
        let has_got_owner = owner(self.then.as_ref()) == 0 && owner(self.now.as_ref()) != 0;
        match (&self.then, &self.now) {
            (Some(then), Some(now)) if then.value == now.value && !has_got_owner => None,
            (_, Some(_)) if args.only_deleted => None,
            (None, _) if args.keep_new => None,
            (None, _) => Some(RestoreAction::Delete),
            (Some(_), None) => Some(RestoreAction::Create),
            (Some(_), Some(_)) => Some(RestoreAction::Update),
        }
    }

    /// Returns false if the key must be left to a session.
    async fn may_be_restored(
        &self,
        args: &PrefixRestoreArgs,
        leases: &mut KnownLeases<'_>,
    ) -> Result<bool, Error> {
        // Nobody knows any more how long the key was meant to live, so the operator must say.
        if owner(self.then.as_ref()) != 0 && args.ttl.is_none() {
            return Ok(false);
        }
        match owner(self.now.as_ref()) {
            0 => Ok(true),
            // Clients of etcd hold locks by new keys with a lease. Such a key goes by itself.
            _ if self.then.is_none() => Ok(false),
            session => leases.contains(session).await,
        }
    }

    fn line(&self, action: RestoreAction) -> String {
        let detail = match (action, owner(self.now.as_ref())) {
            (RestoreAction::Skip, 0) => format!("belonged to session {}", owner(self.then.as_ref())),
            (RestoreAction::Skip, session) => format!("belongs to session {session}"),
            _ => {
                let values = self.now.iter().chain(&self.then).map(|record| short_value(&record.value));
                values.collect::<Vec<_>>().join(" -> ")
            }
        };
        format!("{:<6}  {}  {detail}", action.word(), output::escaped_line(&self.key))
    }

    fn json(&self, action: RestoreAction) -> Value {
        let mut object = Map::new();
        object.insert("action".into(), json!(action.word()));
        output::insert_bytes(&mut object, "key", &self.key);
        object.insert("earlier".into(), json!(self.then.as_ref().map(output::record_json)));
        object.insert("current".into(), json!(self.now.as_ref().map(output::record_json)));
        Value::Object(object)
    }

    fn into_write(self) -> PlannedWrite {
        let mod_revision = self.now.map_or(0, |now| now.mod_revision);
        let expires = owner(self.then.as_ref()) != 0;
        PlannedWrite { key: self.key, mod_revision, value: self.then.map(|then| then.value), expires }
    }
}

/// Returns the session of a key; 0 if it has none, or does not exist.
fn owner(record: Option<&KeyValue>) -> u64 {
    record.map_or(0, |record| record.owner)
}

/// Cache of which sessions are only the time to live of their keys.
struct KnownLeases<'a> {
    client: &'a Client,
    is_lease: HashMap<u64, bool>,
}

impl KnownLeases<'_> {
    async fn contains(&mut self, session: u64) -> Result<bool, Error> {
        if let Some(known) = self.is_lease.get(&session) {
            return Ok(*known);
        }
        let is_lease = match self.client.session_record(session).await {
            Ok(record) => record.is_some_and(|record| record.is_lease),
            // The session of another user may be a running program.
            Err(Error::Rejected { .. }) => false,
            Err(error) => return Err(error),
        };
        self.is_lease.insert(session, is_lease);
        Ok(is_lease)
    }
}

fn file_error(error: io::Error) -> CommandError {
    let directory = std::env::temp_dir();
    CommandError::Local(format!(
        "cannot keep the list of changes in {}: {error}; TMPDIR chooses another directory",
        directory.display()
    ))
}

/// Length that stands for a write without a value.
const NO_VALUE: u64 = u64::MAX;

/// Writes the revision, the lengths of key and value, whether the key expires, and then key and value.
fn store(file: &mut impl Write, write: &PlannedWrite) -> io::Result<()> {
    let value_length = write.value.as_ref().map_or(NO_VALUE, |value| value.len() as u64);
    for number in [write.mod_revision, write.key.len() as u64, value_length, write.expires.into()] {
        file.write_all(&number.to_le_bytes())?;
    }
    file.write_all(&write.key)?;
    file.write_all(write.value.as_deref().unwrap_or_default())
}

fn load(file: &mut impl Read) -> io::Result<PlannedWrite> {
    let mut numbers = [[0; 8]; 4];
    file.read_exact(numbers.as_flattened_mut())?;
    let [mod_revision, key_length, value_length, expires] = numbers.map(u64::from_le_bytes);
    let mut read = |length: u64| {
        let mut bytes = vec![0; length as usize];
        file.read_exact(&mut bytes).map(|()| Bytes::from(bytes))
    };
    let key = read(key_length)?;
    let value = (value_length != NO_VALUE).then(|| read(value_length)).transpose()?;
    Ok(PlannedWrite { key, mod_revision, value, expires: expires != 0 })
}
