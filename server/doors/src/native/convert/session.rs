//! Conversion of sessions.

use super::outcome::{Out, answer, unexpected, written_header};
use super::{Form, invalid};
use crate::native::{errors, subjects};
use oarlock_node::core::request::MemberReply;
use oarlock_proto::v1;
use oarlock_types::command::{OpenSession, QueryReply, ReplyBody, SessionInfo};
use oarlock_types::limits::{SESSION_TIMEOUT_MS_MAX, SESSION_TIMEOUT_MS_MIN};
use oarlock_types::{Command, SessionId};

/// Size of a session's secret in bytes.
pub const SECRET_BYTES: usize = 16;

/// Converts a session's secret; `None` if the field is empty.
pub fn secret(bytes: &[u8]) -> Form<Option<[u8; SECRET_BYTES]>> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let size = bytes.len();
    bytes.try_into().map(Some).map_err(|_| {
        invalid(format!(
            "the secret has {size} bytes; it must have {SECRET_BYTES}, or none to have one drawn"
        ))
    })
}

/// Converts a session's id that must not be zero.
pub fn id(session: u64) -> Form<SessionId> {
    match session {
        0 => Err(invalid("the session is 0, which names none")),
        _ => Ok(SessionId(session)),
    }
}

/// Creates the command that opens a session. `secret` comes from the client, or was generated for it.
pub fn open(request: &v1::OpenSessionRequest, secret: [u8; SECRET_BYTES]) -> Form<Command> {
    if request.timeout_ms == 0 {
        return Err(invalid(format!(
            "timeout_ms is 0; choose {SESSION_TIMEOUT_MS_MIN} to {SESSION_TIMEOUT_MS_MAX} milliseconds"
        )));
    }
    Ok(Command::OpenSession(OpenSession {
        id: SessionId(request.id),
        secret,
        timeout_ms: request.timeout_ms.clamp(SESSION_TIMEOUT_MS_MIN, SESSION_TIMEOUT_MS_MAX),
        principal: String::new(),
        is_lease: request.is_lease,
    }))
}

/// Converts the reply to opening a session: its id, its timeout in milliseconds, and the header.
pub fn opened(response: MemberReply) -> Out<(SessionId, u64, v1::Header)> {
    match response {
        MemberReply::Written(reply) => match reply.body {
            ReplyBody::SessionOpened { session, timeout_ms } => {
                Ok((session, timeout_ms, written_header(&reply)))
            }
            _ => Err(errors::internal("opening a session was answered with something else")),
        },
        other => Err(unexpected("opening a session", &other)),
    }
}

/// Converts the reply to a keep-alive: milliseconds for which the session stays alive, counted from when the
/// request was sent.
pub fn alive(response: MemberReply) -> Out<u64> {
    match response {
        MemberReply::Alive { valid_for_ms } => Ok(valid_for_ms),
        other => Err(unexpected("a keep-alive", &other)),
    }
}

/// Converts the reply to a query for a session.
pub fn info(response: MemberReply) -> Out<(v1::Header, SessionInfo)> {
    let (header, answer) = answer(response, "a question for a session")?;
    match answer {
        QueryReply::Session(info) => Ok((header, info)),
        _ => Err(errors::internal("a question for a session was answered with something else")),
    }
}

/// Converts the reply to a query for a list of sessions.
pub fn list(response: MemberReply) -> Out<v1::ListSessionsResponse> {
    let (header, answer) = answer(response, "a list of sessions")?;
    match answer {
        QueryReply::Sessions { sessions, more } => Ok(v1::ListSessionsResponse {
            header: Some(header),
            sessions: sessions.into_iter().map(record).collect(),
            more,
        }),
        _ => Err(errors::internal("a list of sessions was answered with something else")),
    }
}

/// Converts the reply to a query for a list of sessions into the ZooKeeper clients among them.
pub fn clients(response: MemberReply) -> Out<(v1::Header, Vec<v1::ZnodeClient>)> {
    let (header, QueryReply::Sessions { sessions, .. }) = answer(response, "a list of sessions")? else {
        return Err(errors::internal("a list of sessions was answered with something else"));
    };
    let client = |info: SessionInfo| {
        let origin = info.origin?;
        Some(v1::ZnodeClient { session: info.session.get(), address: origin.address, member: origin.member })
    };
    Ok((header, sessions.into_iter().filter_map(client).collect()))
}

/// Converts a session for a response, without its secret.
pub fn record(info: SessionInfo) -> v1::SessionRecord {
    let mut record = v1::SessionRecord {
        session: info.session.get(),
        timeout_ms: info.timeout_ms,
        opened_unix_ms: info.opened_ms,
        principal: info.principal,
        last_touch: info.last_touch.get(),
        acked_up_to: info.acked_up_to,
        last_sequence: info.last_sequence,
        is_lease: info.is_lease,
        is_zookeeper: info.is_zookeeper,
        ..v1::SessionRecord::default()
    };
    for (keyspace, key) in info.attached {
        subjects::attached(&mut record, keyspace).push(key);
    }
    record
}
