//! Conversion of commands. Each has a field in `Proposal`. A single put, the most common command, has a short form.

use super::etcd_move::{etcd_move_from_proto, etcd_move_to_proto};
use super::{FormatError, FormatResult, auth, invitation, kv, lock, pool, quota, site, tree};
use bytes::Bytes;
use oarlock_proto::unstable::log as pb;
use oarlock_types::command::{Alarm, AlarmKind, KvOp, KvPut, KvTxn, OpenSession};
use oarlock_types::{Command, Index, MemberId, ReleaseLevel, Revision, SessionId};
use pb::proposal::Command as Proto;

pub(super) fn to_proto(command: &Command) -> Proto {
    match command {
        Command::Txn(txn) => match single_put(txn) {
            Some(put) => Proto::Put(kv::put_to_proto(put)),
            None => Proto::Txn(kv::txn_to_proto(txn)),
        },
        Command::Tree(op) => Proto::Tree(tree::to_proto(op)),
        Command::ZooKeeper(op) => Proto::Zookeeper(tree::zookeeper_to_proto(op)),
        Command::Lock(op) => Proto::Object(lock::to_proto(op)),
        Command::Pool(op) => Proto::Pool(pool::to_proto(op)),
        Command::Compact { revision } => Proto::Compact(pb::Compact { revision: revision.get() }),
        Command::OpenSession(open) => Proto::OpenSession(open_to_proto(open)),
        Command::CloseSession { session } => Proto::CloseSession(pb::CloseSession { session: session.get() }),
        Command::TouchSessions { sessions } => {
            Proto::TouchSessions(pb::TouchSessions { sessions: sessions.iter().map(|id| id.get()).collect() })
        }
        Command::ExpireSessions { sessions } => Proto::ExpireSessions(pb::ExpireSessions {
            sessions: sessions.iter().map(|(id, _)| id.get()).collect(),
            last_touches: sessions.iter().map(|(_, last_touch)| last_touch.get()).collect(),
        }),
        Command::PublishMember { node, name, client_urls, version } => {
            Proto::PublishMember(pb::PublishMember {
                node: node.get(),
                name: name.clone(),
                client_urls: client_urls.clone(),
                version: version.clone(),
            })
        }
        Command::UpdateMember { node, peer_urls } => {
            Proto::UpdateMember(pb::UpdateMember { node: node.get(), peer_urls: peer_urls.clone() })
        }
        Command::SetAlarm { alarm, raised } => {
            Proto::SetAlarm(pb::SetAlarm { node: alarm.node.get(), kind: alarm.kind as u32, raised: *raised })
        }
        Command::SetDowngrade { target } => Proto::SetDowngrade(pb::SetDowngrade { target: target.clone() }),
        Command::RaiseReleaseLevel { level } => Proto::Raise(pb::Raise { level: level.get() }),
        Command::CheckDigest { index, digest } => Proto::CheckDigest(pb::CheckDigest {
            index: index.get(),
            digest: Bytes::copy_from_slice(&digest.to_be_bytes()),
        }),
        Command::Auth(op) => Proto::Auth(auth::to_proto(op)),
        Command::Quota(op) => Proto::Quota(quota::to_proto(op)),
        Command::Invitation(op) => Proto::Invitation(invitation::to_proto(op)),
        Command::Site(op) => Proto::Site(site::to_proto(op)),
        Command::EtcdMove(op) => Proto::EtcdMove(etcd_move_to_proto(op)),
    }
}

pub(super) fn from_proto(command: Proto) -> FormatResult<Command> {
    Ok(match command {
        Proto::Txn(txn) => Command::Txn(kv::txn_from_proto(txn)?),
        Proto::Put(put) => {
            Command::Txn(KvTxn { then: vec![KvOp::Put(kv::put_from_proto(put))], ..KvTxn::default() })
        }
        Proto::Tree(op) => Command::Tree(tree::from_proto(op)?),
        Proto::Zookeeper(op) => Command::ZooKeeper(tree::zookeeper_from_proto(op)?),
        Proto::Object(op) => Command::Lock(lock::from_proto(op)?),
        Proto::Pool(op) => Command::Pool(pool::from_proto(op)?),
        Proto::Compact(compact) => Command::Compact { revision: Revision(compact.revision) },
        Proto::OpenSession(open) => Command::OpenSession(open_from_proto(open)?),
        Proto::CloseSession(close) => Command::CloseSession { session: SessionId(close.session) },
        Proto::TouchSessions(touch) => {
            Command::TouchSessions { sessions: touch.sessions.into_iter().map(SessionId).collect() }
        }
        Proto::ExpireSessions(expire) => expire_from_proto(expire)?,
        Proto::PublishMember(member) => Command::PublishMember {
            node: MemberId(member.node),
            name: member.name,
            client_urls: member.client_urls,
            version: member.version,
        },
        Proto::UpdateMember(member) => {
            Command::UpdateMember { node: MemberId(member.node), peer_urls: member.peer_urls }
        }
        Proto::SetAlarm(set) => Command::SetAlarm { alarm: alarm_from_proto(&set)?, raised: set.raised },
        Proto::SetDowngrade(set) => Command::SetDowngrade { target: set.target },
        Proto::Raise(raise) => Command::RaiseReleaseLevel { level: known_level(ReleaseLevel(raise.level))? },
        Proto::CheckDigest(check) => Command::CheckDigest {
            index: Index(check.index),
            digest: u128::from_be_bytes(sixteen_bytes("a digest", &check.digest)?),
        },
        Proto::Auth(op) => Command::Auth(auth::from_proto(op)?),
        Proto::Quota(op) => Command::Quota(quota::from_proto(op)?),
        Proto::Invitation(op) => Command::Invitation(invitation::from_proto(op)?),
        Proto::Site(op) => Command::Site(site::from_proto(op)?),
        Proto::EtcdMove(op) => Command::EtcdMove(etcd_move_from_proto(op)?),
    })
}

/// Checks that this program supports a release level. If not, the replica stops, because later entries may have a
/// meaning that the program does not know.
fn known_level(level: ReleaseLevel) -> FormatResult<ReleaseLevel> {
    if level <= ReleaseLevel::KNOWN {
        return Ok(level);
    }
    Err(FormatError::Unknown { what: "the release level of the cluster", number: level.get().into() })
}

fn alarm_from_proto(set: &pb::SetAlarm) -> FormatResult<Alarm> {
    let unknown = FormatError::Unknown { what: "the kind of an alarm", number: set.kind.into() };
    let kind = AlarmKind::from_number(set.kind).ok_or(unknown)?;
    Ok(Alarm { node: MemberId(set.node), kind })
}

/// Returns the put of a transaction that contains nothing else.
fn single_put(txn: &KvTxn) -> Option<&KvPut> {
    match (txn.compare.as_slice(), txn.then.as_slice(), txn.otherwise.as_slice()) {
        ([], [KvOp::Put(put)], []) => Some(put),
        (_, _, _) => None,
    }
}

fn open_to_proto(open: &OpenSession) -> pb::OpenSession {
    pb::OpenSession {
        id: open.id.get(),
        secret: Bytes::copy_from_slice(&open.secret),
        timeout_ms: open.timeout_ms,
        principal: open.principal.clone(),
        is_lease: open.is_lease,
    }
}

fn open_from_proto(open: pb::OpenSession) -> FormatResult<OpenSession> {
    Ok(OpenSession {
        id: SessionId(open.id),
        secret: sixteen_bytes("a session's secret", &open.secret)?,
        timeout_ms: open.timeout_ms,
        principal: open.principal,
        is_lease: open.is_lease,
    })
}

fn expire_from_proto(expire: pb::ExpireSessions) -> FormatResult<Command> {
    let (expected, length) = (expire.sessions.len(), expire.last_touches.len());
    if length != expected {
        return Err(FormatError::WrongLength { what: "an expiry's list of touches", length, expected });
    }
    let sessions =
        expire.sessions.into_iter().map(SessionId).zip(expire.last_touches.into_iter().map(Index)).collect();
    Ok(Command::ExpireSessions { sessions })
}

pub(super) fn sixteen_bytes(what: &'static str, bytes: &Bytes) -> FormatResult<[u8; 16]> {
    bytes.as_ref().try_into().map_err(|_| FormatError::WrongLength {
        what,
        length: bytes.len(),
        expected: 16,
    })
}
