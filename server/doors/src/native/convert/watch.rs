//! Conversion of watches and their events.

use super::{Form, invalid, key};
use crate::native::{locks, subjects};
use oarlock_node::core::request::{EventFilter, WatchFrame, WatchSpec};
use oarlock_proto::v1;
use oarlock_types::command::{KeyRange, KeyValue};
use oarlock_types::event::{Keyspace, UserName};
use oarlock_types::{Cause, Event, EventKind, Revision, SessionId};
use v1::watch_frame::{Cancelled, Created, Events, Kind, Progress, ResyncFrame};

/// Converts a request for a watch.
pub fn spec(request: v1::WatchCreate) -> Form<WatchSpec> {
    if request.no_put && request.no_delete {
        return Err(invalid("no_put and no_delete together leave nothing to watch"));
    }
    if (request.claim.is_some() || request.holders) && request.object.is_empty() {
        return Err(invalid("claims and holders are watched at an object; name the object, too"));
    }
    if !request.member.is_empty() && request.pool.is_empty() {
        return Err(invalid("a member is watched at a pool; name the pool, too"));
    }
    if let Some((keyspace, name)) = subjects::watched(&request)? {
        return named_spec(keyspace, name, request);
    }
    Ok(WatchSpec {
        want_previous: request.want_previous,
        no_put: request.no_put,
        no_delete: request.no_delete,
        want_progress: request.want_progress,
        resync: request.resync,
        ..WatchSpec::of(Keyspace::Kv, key::range(request.range)?, Revision(request.start_revision))
    })
}

/// Converts a request for a watch of a lock, an election or a pool.
fn named_spec(keyspace: Keyspace, name: bytes::Bytes, request: v1::WatchCreate) -> Form<WatchSpec> {
    let v1::WatchCreate { range, want_previous, no_put, no_delete, resync, claim, holders, member, .. } =
        request;
    if range.is_some() || want_previous || no_put || no_delete || resync {
        return Err(invalid(
            "a watch of an object or a pool has no range, previous records, kinds of change or resync; leave them out",
        ));
    }
    let concern = match (claim, holders) {
        (None, false) if !member.is_empty() => EventFilter::Member(key::key(member)?),
        (None, false) => EventFilter::Everything,
        (None, true) => EventFilter::Holders,
        (claim, false) => EventFilter::Claim(locks::op::claim(claim, "claim")?),
        (Some(_), true) => return Err(invalid("a watch is of a claim or of all holders; use two watches")),
    };
    Ok(WatchSpec {
        want_progress: request.want_progress,
        concern,
        ..WatchSpec::of(keyspace, KeyRange::Key(key::key(name)?), Revision(request.start_revision))
    })
}

/// Converts a frame of a watch. `refused` converts the reason why the watch ended.
pub fn frame(
    watch_id: u64,
    frame: WatchFrame,
    refused: impl FnOnce(oarlock_node::core::request::Refusal) -> v1::Error,
) -> v1::WatchFrame {
    let kind = match frame {
        WatchFrame::Created { next, .. } => Kind::Created(Created { next_revision: next.get() }),
        WatchFrame::Events { events: list, previous, through } => {
            let mut sent = events(list, previous);
            sent.through_revision = through.get();
            Kind::Events(sent)
        }
        WatchFrame::Progress { through } => Kind::Progress(Progress { through_revision: through.get() }),
        WatchFrame::Resync { revision, records, last } => {
            Kind::Resync(ResyncFrame { revision: revision.get(), records: key::records(records), last })
        }
        WatchFrame::Znode(_) => unreachable!("only ZooKeeper's connections get these"),
        WatchFrame::Cancelled(reason) => Kind::Cancelled(Cancelled { error: Some(refused(reason)) }),
    };
    v1::WatchFrame { watch_id, kind: Some(kind) }
}

/// Creates the last frame of a watch, with an error unless the client cancelled it.
pub fn cancelled(watch_id: u64, error: Option<v1::Error>) -> v1::WatchFrame {
    v1::WatchFrame { watch_id, kind: Some(Kind::Cancelled(Cancelled { error })) }
}

/// Converts events. Those that only the tree has are left out.
fn events(events: Vec<Event>, previous: Vec<Option<KeyValue>>) -> Events {
    // `previous` has an element for each event, or is empty if previous records were not requested.
    let mut previous = previous.into_iter();
    let mut sent = Events::default();
    for event in events {
        let before = previous.next().flatten();
        if let Some(event) = subjects::add_event(&mut sent, event) {
            sent.events.extend(change(event, before));
        }
    }
    sent
}

/// Converts a change of a key. Returns `None` for other events.
pub fn change(event: Event, previous: Option<KeyValue>) -> Option<v1::WatchEvent> {
    let (kind, record) = match event.kind {
        EventKind::Put { value, create_revision, version, owner } => {
            let record = KeyValue {
                key: event.key,
                value,
                create_revision,
                mod_revision: event.revision,
                version,
                owner,
            };
            (v1::watch_event::Kind::Put, record)
        }
        EventKind::Delete => (v1::watch_event::Kind::Delete, removed(event.key, event.revision)),
        _ => return None,
    };
    Some(v1::WatchEvent {
        kind: kind.into(),
        record: Some(key::record(record)),
        previous: previous.map(key::record),
        cause: cause(event.cause).into(),
        session: event.session.get(),
        user: name(event.users.user),
        session_owner: name(event.users.session_owner),
        time_ms: 0,
    })
}

fn name(user: Option<UserName>) -> String {
    user.as_ref().map_or("", UserName::as_str).to_owned()
}

fn removed(key: bytes::Bytes, revision: Revision) -> KeyValue {
    KeyValue {
        key,
        value: bytes::Bytes::new(),
        create_revision: Revision(0),
        mod_revision: revision,
        version: 0,
        owner: SessionId(0),
    }
}

/// Converts the cause of a change.
pub fn cause(cause: Cause) -> v1::watch_event::Cause {
    match cause {
        Cause::Request => v1::watch_event::Cause::Request,
        Cause::Expired => v1::watch_event::Cause::Expired,
        Cause::Closed => v1::watch_event::Cause::Closed,
        Cause::TimedOut => v1::watch_event::Cause::TimedOut,
        Cause::Admin => v1::watch_event::Cause::Admin,
    }
}
