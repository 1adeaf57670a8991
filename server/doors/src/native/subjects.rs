//! Converts replies, rejections and events of locks and pools for the native API. Locks and pools are *subjects*: kinds
//! of objects with their own operations. This file is for the messages that all subjects share. [`ops`](super::ops)
//! converts the requests.

use super::convert::outcome::{Out, unexpected};
use super::convert::{Form, invalid};
use super::{locks, pools};
use bytes::Bytes;
use oarlock_node::core::request::MemberReply;
use oarlock_proto::v1::{self, server_item::Item};
use oarlock_types::command::{QueryReply, ReplyBody};
use oarlock_types::event::Keyspace;
use oarlock_types::lock::LockRejection;
use oarlock_types::pool::PoolRejection;
use oarlock_types::quota::QuotaRejection;
use oarlock_types::tree::TreeRejection;
use oarlock_types::{Event, EventKind};

/// Converts the reply to a query of a subject.
pub fn answered(response: MemberReply) -> Out<Item> {
    let MemberReply::Answer { answer, .. } = &response else {
        return Err(unexpected("a query of a subject", &response));
    };
    match answer {
        QueryReply::Pool(_) => pools::reply::answered(response).map(Item::PoolAnswer),
        _ => locks::reply::answered(response).map(Item::ObjectAnswer),
    }
}

/// Converts the stored reply to an operation, for a client that asks for the outcome later. Returns `None` if the reply
/// contains no data for the client.
pub fn remembered(reply: ReplyBody) -> Option<v1::outcome::Result> {
    match reply {
        // Only replies to operations are stored, and these can always be converted.
        ReplyBody::Lock(reply) => locks::reply::result(reply).ok().map(v1::outcome::Result::Object),
        ReplyBody::Pool(reply) => pools::reply::result(reply).ok().map(v1::outcome::Result::Pool),
        ReplyBody::Txn(_)
        | ReplyBody::Tree(_)
        | ReplyBody::Done
        | ReplyBody::SessionOpened { .. }
        | ReplyBody::SessionConnected { .. }
        | ReplyBody::Expired { .. }
        | ReplyBody::Members(_) => None,
    }
}

/// Rejection of an operation of a subject. It can be converted into the error that the client gets.
pub trait SubjectRejection {
    /// Error code, and the fields that only this subject has.
    fn error(&self) -> v1::Error;
}

impl SubjectRejection for TreeRejection {
    fn error(&self) -> v1::Error {
        v1::Error { code: v1::ErrorCode::Tree.into(), ..v1::Error::default() }
    }
}

impl SubjectRejection for LockRejection {
    fn error(&self) -> v1::Error {
        let code = match self {
            Self::BadRequest { .. } => v1::ErrorCode::InvalidArgument,
            _ => v1::ErrorCode::Object,
        };
        v1::Error { code: code.into(), object: Some(locks::reply::refusal(self)), ..v1::Error::default() }
    }
}

impl SubjectRejection for PoolRejection {
    fn error(&self) -> v1::Error {
        let code = match self {
            Self::BadRequest { .. } => v1::ErrorCode::InvalidArgument,
            _ => v1::ErrorCode::Pool,
        };
        v1::Error { code: code.into(), pool: Some(pools::reply::refusal(self)), ..v1::Error::default() }
    }
}

impl SubjectRejection for QuotaRejection {
    fn error(&self) -> v1::Error {
        let code = match self {
            Self::Nameless => v1::ErrorCode::InvalidArgument,
            Self::NotFound { .. } => v1::ErrorCode::KeyNotFound,
            Self::Exceeded { .. } | Self::TooMany => v1::ErrorCode::Quota,
        };
        v1::Error { code: code.into(), ..v1::Error::default() }
    }
}

/// The lock or pool that a watch is for; `None` for a watch of keys.
pub fn watched(request: &v1::WatchCreate) -> Form<Option<(Keyspace, Bytes)>> {
    match (request.object.is_empty(), request.pool.is_empty()) {
        (true, true) => Ok(None),
        (false, true) => Ok(Some((Keyspace::Lock, request.object.clone()))),
        (true, false) => Ok(Some((Keyspace::Pool, request.pool.clone()))),
        (false, false) => Err(invalid("a watch is of an object or of a pool; use two watches")),
    }
}

/// Adds an event of a lock or a pool to a watch frame. Returns the event if it is of another kind.
pub fn add_event(sent: &mut v1::watch_frame::Events, mut event: Event) -> Option<Event> {
    match std::mem::replace(&mut event.kind, EventKind::Delete) {
        EventKind::Lock(what) => sent.objects.push(locks::reply::event(event, *what)),
        EventKind::Pool(what) => sent.pools.push(pools::event::event(event, *what)),
        kind => return Some(Event { kind, ..event }),
    }
    None
}

/// Returns the list in a session's record for the keys, znodes, locks or pools that are attached to the session.
pub fn attached(record: &mut v1::SessionRecord, keyspace: Keyspace) -> &mut Vec<Bytes> {
    match keyspace {
        Keyspace::Kv => &mut record.attached_keys,
        Keyspace::Tree => &mut record.attached_nodes,
        Keyspace::Lock => &mut record.attached_objects,
        Keyspace::Pool => &mut record.attached_pools,
    }
}
