//! Reads keys and their changes from an archive or a backup, for `restore` and `history`.

use super::restore::EarlierKeys;
use super::{archive, snapshot_files};
use crate::args::{HistoryArgs, PrefixRestoreArgs};
use crate::error::CommandError;
use crate::moment::Moment;
use crate::stop::StopSignal;
use futures::{StreamExt, TryStreamExt, stream};
use oarlock_client::history::TimedChange;
use oarlock_client::wire::watch_event;
use oarlock_client::{KeyValue, WatchEvent};
use oarlock_node::recovery::archive::{ArchivedState, RestoreTarget};
use oarlock_types::command::{self, KeyRange, Query, QueryReply, RangeQuery};
use oarlock_types::event::{Cause, Event, Keyspace, UserName};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Reads the keys below the prefix of the arguments from the backup or the archive at `path`.
pub fn earlier_keys(
    path: &Path,
    args: &PrefixRestoreArgs,
    cluster_id: u64,
    stop: &StopSignal,
) -> Result<EarlierKeys, CommandError> {
    let other_cluster = |kind: &str| {
        CommandError::Usage(format!(
            "{} is the {kind} of another cluster; to copy its keys into this one, add --other-cluster",
            path.display()
        ))
    };
    let state = if args.backup.is_some() {
        let state = snapshot_files::read(path, stop, ArchivedState::from_backup)?;
        if state.cluster_id() != cluster_id && !args.other_cluster {
            return Err(other_cluster("backup"));
        }
        state
    } else {
        let archive = archive::open(path)?;
        if !archive.has_cluster(cluster_id) && !args.other_cluster {
            return Err(other_cluster("archive"));
        }
        let target = match &args.at {
            Some(moment) => RestoreTarget::Time(moment.unix_ms()),
            None => RestoreTarget::Revision(args.revision.expect("the arguments have a time or a revision")),
        };
        let state = archive.state_at(target, &|| stop.is_requested());
        state.map_err(|error| archive::explain(error, args.at.as_ref()))?
    };
    let revision = state.revision();
    let mut rest = Some(KeyRange::prefix(args.prefix.as_bytes()));
    let pages = std::iter::from_fn(move || rest.take().map(|range| read_page(&state, range, &mut rest)));
    let records = stream::iter(pages).map_ok(|page| stream::iter(page).map(Ok)).try_flatten();
    Ok(EarlierKeys { revision, records: records.boxed_local() })
}

/// Reads the first records of a range. Sets `rest` to the range of the others, if there are any.
fn read_page(
    state: &ArchivedState,
    range: KeyRange,
    rest: &mut Option<KeyRange>,
) -> Result<Vec<KeyValue>, CommandError> {
    let page = match state.read(&Query::Range(RangeQuery::of(range.clone()))) {
        Ok(QueryReply::Range(page)) => page,
        Ok(other) => unreachable!("a range was answered with {other:?}"),
        Err(rejection) => return Err(CommandError::Usage(rejection.to_string())),
    };
    *rest = page.records.last().filter(|_| page.more).and_then(|last| range.after(last.key.clone(), false));
    Ok(page.records.into_iter().map(client_record).collect())
}

/// Passes the archived changes of the keys that the arguments name to `visit`, oldest first. Says on standard error
/// which times were searched, and which files are unusable.
pub fn changes(
    directory: &Path,
    args: &HistoryArgs,
    visit: &mut dyn FnMut(TimedChange),
) -> Result<(), CommandError> {
    let mut archive = archive::open(directory)?;
    let stop = StopSignal::listen()?;
    let since_ms = args.since.as_ref().map_or(0, Moment::unix_ms);
    let name = &args.key.0[..];
    let mut take = |event: &Event, stamp_ms: u64| {
        let is_named = if args.prefix { event.key.starts_with(name) } else { event.key == name };
        if event.keyspace == Keyspace::Kv && is_named {
            let time = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(stamp_ms));
            visit(TimedChange { change: client_event(event), time });
        }
    };
    let replayed = archive.changes(since_ms, u64::MAX, &|| stop.is_requested(), &mut take);
    replayed.map_err(|error| archive::explain(error, args.since.as_ref()))?;
    for range in archive.ranges() {
        let [from, to] = [range.from, range.to].map(|point| Moment::from_unix_ms(point.time_ms).short());
        eprintln!("the archive has the changes from {from} to {to}");
    }
    for gap in archive.gaps() {
        eprintln!("warning: the archive lacks the changes {}", archive::gap_text(gap));
    }
    archive.problems().iter().for_each(|problem| eprintln!("warning: {problem}"));
    if archive.ranges().is_empty() {
        let directory = directory.display();
        return Err(CommandError::Local(format!(
            "{directory} has no usable snapshot, so nothing was searched"
        )));
    }
    Ok(())
}

fn client_record(record: command::KeyValue) -> KeyValue {
    KeyValue {
        key: record.key,
        value: record.value,
        create_revision: record.create_revision.get(),
        mod_revision: record.mod_revision.get(),
        version: record.version,
        owner: record.owner.get(),
    }
}

fn client_event(event: &Event) -> WatchEvent {
    let written = event.clone().into_key_value().map(client_record);
    let removed =
        || KeyValue { key: event.key.clone(), mod_revision: event.revision.get(), ..KeyValue::default() };
    let name = |user: &Option<UserName>| user.as_ref().map(|name| name.as_str().to_owned());
    WatchEvent {
        deleted: written.is_none(),
        record: written.unwrap_or_else(removed),
        previous: None,
        cause: match event.cause {
            Cause::Request => watch_event::Cause::Request,
            Cause::Expired => watch_event::Cause::Expired,
            Cause::Closed => watch_event::Cause::Closed,
            Cause::TimedOut => watch_event::Cause::TimedOut,
            Cause::Admin => watch_event::Cause::Admin,
        },
        session: event.session.get(),
        user: name(&event.users.user),
        session_owner: name(&event.users.session_owner),
    }
}
