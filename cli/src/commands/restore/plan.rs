//! Differences between the earlier and the present keys: how they are found, printed and stored.

use super::RecordStream;
use super::quotas::QuotaForecast;
use super::scope::RestoreScope;
use crate::args::PrefixRestoreArgs;
use crate::commands::bulk_write::{
    PlannedWrite, StoredWrites, WriteRecorder, interrupted, temporary_file_error,
};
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
use std::io::{self, IsTerminal};

/// Number of differences that a terminal shows. Files and pipes get all.
const TERMINAL_LINES_MAX: u64 = 50;

/// Number of keys for each action.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreCounts {
    /// Deleted keys that come back.
    pub create: u64,
    /// Keys that get their earlier value.
    pub update: u64,
    /// New keys that are deleted.
    pub delete: u64,
    /// Keys that differ, but are left alone.
    pub skip: u64,
    /// Those of the skipped keys that `--ttl` may bring back.
    pub need_ttl: u64,
    /// Keys that existed then or exist now, whether they differ or not.
    pub compared: u64,
}

impl RestoreCounts {
    /// Number of keys to write.
    pub fn changes(self) -> u64 {
        self.create + self.update + self.delete
    }
}

impl fmt::Display for RestoreCounts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { create, update, delete, skip, .. } = *self;
        match self.changes() {
            0 => write!(out, "nothing to change")?,
            _ => write!(out, "{create} to create, {update} to update, {delete} to delete")?,
        }
        if skip > 0 { write!(out, ", {skip} skipped") } else { Ok(()) }
    }
}

/// The states of a prefix that a restore compares.
pub struct ComparedStates {
    /// The keys to go back to.
    pub earlier: RecordStream,
    /// The keys to go back from: the present ones, or with `--undo` those after its last revision.
    pub later: RecordStream,
    /// With `--undo`, the present keys.
    pub present: Option<RecordStream>,
}

/// The writes of a restore. Those that free space come first, so that no quota stops a restore whose result fits it.
pub struct RestorePlan {
    /// Number of keys for each action.
    pub counts: RestoreCounts,
    /// The keys that were left out.
    pub scope: RestoreScope,
    /// The first key whose number goes down. It may be a counter for unique ids.
    pub lowered_number: Option<Bytes>,
    /// The first write that stores a value, and so needs space.
    pub first_put: Option<PlannedWrite>,
    /// Usage of the quotas after the restore.
    pub quotas: QuotaForecast,
    shrinking: StoredWrites,
    growing: StoredWrites,
}

impl RestorePlan {
    /// Compares the states, and prints each difference.
    pub async fn make(
        client: &Client,
        states: ComparedStates,
        args: &PrefixRestoreArgs,
        is_json: bool,
        stop: &StopSignal,
    ) -> Result<Self, CommandError> {
        let mut shrinking = WriteRecorder::new().map_err(temporary_file_error)?;
        let mut growing = WriteRecorder::new().map_err(temporary_file_error)?;
        let lines_max = if io::stdout().is_terminal() { TERMINAL_LINES_MAX } else { u64::MAX };
        let mut counts = RestoreCounts::default();
        let mut scope = RestoreScope::default();
        let mut lowered_number = None;
        let mut first_put = None;
        let mut quotas = QuotaForecast::begin(client).await?;
        let mut leases = KnownLeases { client, is_lease: HashMap::new() };
        let mut differences = StateComparison::begin(states).await?;
        while let Some(difference) = differences.next().await? {
            if stop.is_requested() {
                return Err(interrupted());
            }
            counts.compared += 1;
            let Some(mut action) = difference.action(args) else { continue };
            if !scope.admits(&difference.key, args) {
                continue;
            }
            let obstacle = difference.obstacle(args, &mut leases).await?;
            if obstacle.is_some() {
                action = RestoreAction::Skip;
            }
            if is_json {
                output::print_json(&difference.json(action));
            } else if counts.changes() + counts.skip < lines_max {
                say!("{}", difference.line(action, obstacle));
            }
            *match action {
                RestoreAction::Create => &mut counts.create,
                RestoreAction::Update => &mut counts.update,
                RestoreAction::Delete => &mut counts.delete,
                RestoreAction::Skip => &mut counts.skip,
            } += 1;
            if let Some(obstacle) = obstacle {
                counts.need_ttl += u64::from(matches!(obstacle, SkipReason::HadOwner(_)));
                continue;
            }
            if lowered_number.is_none() && difference.lowers_number() {
                lowered_number = Some(difference.key.clone());
            }
            quotas.replace(&difference.key, difference.now.as_ref(), difference.then.as_ref());
            let recorder = if difference.frees_space() { &mut shrinking } else { &mut growing };
            let write = difference.into_write();
            recorder.add(&write).map_err(temporary_file_error)?;
            if first_put.is_none() && write.value.is_some() {
                first_put = Some(write);
            }
        }
        let hidden = (counts.changes() + counts.skip).saturating_sub(lines_max);
        if hidden > 0 && !is_json {
            say!("… and {hidden} more; to see all, add: --dry-run | less");
        }
        let shrinking = shrinking.finish().map_err(temporary_file_error)?;
        let growing = growing.finish().map_err(temporary_file_error)?;
        Ok(Self { counts, scope, lowered_number, first_put, quotas, shrinking, growing })
    }

    /// Returns the writes in their order.
    pub fn into_writes(self) -> impl Iterator<Item = io::Result<PlannedWrite>> {
        self.shrinking.chain(self.growing)
    }
}

/// Records in the order of their keys, of which the next one is known.
struct RecordCursor {
    next: Option<KeyValue>,
    rest: RecordStream,
}

impl RecordCursor {
    async fn begin(mut rest: RecordStream) -> Result<Self, CommandError> {
        Ok(Self { next: rest.try_next().await?, rest })
    }

    /// Passes over all records up to `key`, and returns the one with that key.
    async fn take(&mut self, key: &Bytes) -> Result<Option<KeyValue>, CommandError> {
        while let Some(record) = self.next.take_if(|record| record.key <= *key) {
            self.next = self.rest.try_next().await?;
            if record.key == *key {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}

/// Reads the [`ComparedStates`] side by side.
struct StateComparison {
    earlier: RecordCursor,
    later: RecordCursor,
    present: Option<RecordCursor>,
}

impl StateComparison {
    async fn begin(states: ComparedStates) -> Result<Self, CommandError> {
        let earlier = RecordCursor::begin(states.earlier).await?;
        let later = RecordCursor::begin(states.later).await?;
        let present = match states.present {
            Some(records) => Some(RecordCursor::begin(records).await?),
            None => None,
        };
        Ok(Self { earlier, later, present })
    }

    /// Returns the records of the next key; `None` after the last one.
    async fn next(&mut self) -> Result<Option<KeyDifference>, CommandError> {
        let keys = self.earlier.next.iter().chain(&self.later.next).map(|record| &record.key);
        let Some(key) = keys.min().cloned() else { return Ok(None) };
        let then = self.earlier.take(&key).await?;
        let later = self.later.take(&key).await?;
        let Some(present) = &mut self.present else {
            return Ok(Some(KeyDifference { key, then, now: later, change: KeyChange::ToUndo }));
        };
        let now = present.take(&key).await?;
        let mod_revision = |record: &Option<KeyValue>| record.as_ref().map(|record| record.mod_revision);
        let change = if mod_revision(&then) == mod_revision(&later) {
            KeyChange::Unrelated
        } else if mod_revision(&later) == mod_revision(&now) {
            KeyChange::ToUndo
        } else {
            KeyChange::Overwritten
        };
        Ok(Some(KeyDifference { key, then, now, change }))
    }
}

/// Relation of a key to the revisions that the restore undoes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyChange {
    /// A key whose difference, if any, comes from the undone revisions.
    ToUndo,
    /// A key that the undone revisions have not changed.
    Unrelated,
    /// A key that the undone revisions have changed, and a later one has changed again.
    Overwritten,
}

/// Reason why a key that differs is left alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SkipReason {
    ChangedSince,
    /// The key had this session. Once a session has ended, nobody knows whether it was only a time to live.
    HadOwner(u64),
    HasTtl,
    HasOwner(u64),
}

impl fmt::Display for SkipReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ChangedSince => write!(out, "was changed again later"),
            Self::HadOwner(session) => write!(out, "had a time to live, or belonged to session {session}"),
            Self::HasTtl => write!(out, "has a time to live, and expires by itself"),
            Self::HasOwner(session) => write!(out, "belongs to session {session}"),
        }
    }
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

/// The earlier and the present record of a key.
struct KeyDifference {
    key: Bytes,
    then: Option<KeyValue>,
    now: Option<KeyValue>,
    change: KeyChange,
}

impl KeyDifference {
    /// Decides what happens to the key; `None` if it has its earlier value, or the flags exclude it.
    fn action(&self, args: &PrefixRestoreArgs) -> Option<RestoreAction> {
        let has_got_owner = owner(self.then.as_ref()) == 0 && owner(self.now.as_ref()) != 0;
        match (&self.then, &self.now) {
            _ if self.change == KeyChange::Unrelated => None,
            (None, None) => None,
            (Some(then), Some(now)) if then.value == now.value && !has_got_owner => None,
            (_, Some(_)) if args.only_deleted => None,
            (None, _) if args.keep_new => None,
            (None, _) => Some(RestoreAction::Delete),
            (Some(_), None) => Some(RestoreAction::Create),
            (Some(_), Some(_)) => Some(RestoreAction::Update),
        }
    }

    /// Returns the reason why the key must be left alone, if there is one.
    async fn obstacle(
        &self,
        args: &PrefixRestoreArgs,
        leases: &mut KnownLeases<'_>,
    ) -> Result<Option<SkipReason>, Error> {
        if self.change == KeyChange::Overwritten {
            return Ok(Some(SkipReason::ChangedSince));
        }
        let present_owner = owner(self.now.as_ref());
        if present_owner != 0 && !leases.contains(present_owner).await? {
            return Ok(Some(SkipReason::HasOwner(present_owner)));
        }
        // Clients of etcd hold locks by new keys with a lease. Only an undo of the key's own revision deletes one.
        if present_owner != 0 && self.then.is_none() && args.undo.is_none() {
            return Ok(Some(SkipReason::HasTtl));
        }
        // Nobody knows any more how long the key was meant to live, so the operator must say.
        Ok(match owner(self.then.as_ref()) {
            0 => None,
            _ if args.ttl.is_some() => None,
            session => Some(SkipReason::HadOwner(session)),
        })
    }

    fn frees_space(&self) -> bool {
        let size = |record: &Option<KeyValue>| record.as_ref().map(|record| record.value.len());
        size(&self.then) < size(&self.now)
    }

    fn lowers_number(&self) -> bool {
        let number =
            |record: &Option<KeyValue>| str::from_utf8(&record.as_ref()?.value).ok()?.parse::<i64>().ok();
        number(&self.then).zip(number(&self.now)).is_some_and(|(then, now)| then < now)
    }

    fn line(&self, action: RestoreAction, obstacle: Option<SkipReason>) -> String {
        let detail = match obstacle {
            Some(reason) => reason.to_string(),
            None => {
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
