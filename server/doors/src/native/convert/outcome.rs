//! Conversion of the node's replies into responses.
//!
//! The caller knows the operation, and with it the expected kind of reply. Another kind is a bug of the server,
//! and is reported as `INTERNAL`, unless the client has given two writes the same name.

use super::{key, range, txn, watch};
use crate::native::errors;
use crate::native::subjects;
use oarlock_node::core::request::MemberReply;
use oarlock_proto::v1;
use oarlock_types::CommandReply;
use oarlock_types::command::{CommandResult, KeyHistoryPosition, KvOpReply, QueryReply, ReplyBody, TxnReply};
use oarlock_types::event::Event;

/// A converted reply, or the error to be sent instead.
pub type Out<T> = Result<T, v1::Error>;

/// Returns the header for a write's reply, without the ids of the cluster and the member.
pub fn written_header(reply: &CommandReply) -> v1::Header {
    v1::Header {
        revision: reply.revision.get(),
        index: reply.index.get(),
        repeated: reply.repeated,
        ..v1::Header::default()
    }
}

/// Converts the reply to a write that returns only a header.
pub fn done(response: MemberReply) -> Out<v1::Header> {
    match response {
        MemberReply::Written(reply) => Ok(written_header(&reply)),
        MemberReply::Done => Ok(v1::Header::default()),
        other => Err(unexpected("a write", &other)),
    }
}

/// Converts the reply to a put. For a repeated request whose result was too large to keep, the response has
/// only the header.
pub fn put(response: MemberReply) -> Out<v1::PutResponse> {
    let (header, mut reply) = txn_reply(response, "a put")?;
    let previous = match reply.results.pop() {
        Some(KvOpReply::Put { previous }) => previous.map(key::record),
        None => None,
        Some(_) => return Err(other_write("a put", &header)),
    };
    Ok(v1::PutResponse { header: Some(header), previous })
}

/// Converts the reply to a delete. For a repeated request whose result was too large to keep, the response has
/// only the header.
pub fn delete(response: MemberReply) -> Out<v1::DeleteResponse> {
    let (header, mut reply) = txn_reply(response, "a delete")?;
    let (deleted, previous) = match reply.results.pop() {
        Some(KvOpReply::Delete { deleted, previous }) => (deleted, key::records(previous)),
        None => (0, Vec::new()),
        Some(_) => return Err(other_write("a delete", &header)),
    };
    Ok(v1::DeleteResponse { header: Some(header), deleted, previous })
}

/// Converts the reply to a transaction, which went through the log or only read.
pub fn txn(response: MemberReply) -> Out<v1::TxnResponse> {
    let (header, reply) = txn_reply(response, "a transaction")?;
    Ok(v1::TxnResponse { header: Some(header), result: Some(txn::reply(reply)) })
}

fn txn_reply(response: MemberReply, asked: &str) -> Out<(v1::Header, TxnReply)> {
    match response {
        MemberReply::Written(reply) => {
            let header = written_header(&reply);
            match reply.body {
                ReplyBody::Txn(results) => Ok((header, results)),
                _ => Err(other_write(asked, &header)),
            }
        }
        MemberReply::Answer { answer: QueryReply::Txn(results), revision, index } => {
            let header = v1::Header { revision: revision.get(), index, ..v1::Header::default() };
            Ok((header, results))
        }
        other => Err(unexpected(asked, &other)),
    }
}

/// Converts the reply to a range read.
pub fn range(response: MemberReply) -> Out<v1::RangeResponse> {
    let (header, answer) = answer(response, "a range")?;
    match answer {
        QueryReply::Range(reply) => Ok(range::response(reply, header)),
        _ => Err(errors::internal("a range was answered with something else")),
    }
}

/// Converts the reply to the check of a fencing token.
pub fn check_token(response: MemberReply) -> Out<v1::CheckTokenResponse> {
    let (header, answer) = answer(response, "a token check")?;
    match answer {
        QueryReply::TokenCurrent(current) => Ok(v1::CheckTokenResponse { header: Some(header), current }),
        _ => Err(errors::internal("a token check was answered with something else")),
    }
}

/// Converts the reply to a query for the history of keys.
pub fn history(response: MemberReply) -> Out<v1::HistoryResponse> {
    let (header, answer) = answer(response, "a question for history")?;
    match answer {
        QueryReply::KeyHistory { events, next, compacted } => Ok(v1::HistoryResponse {
            header: Some(header),
            changes: events.into_iter().filter_map(timed_change).collect(),
            next: next.map(|KeyHistoryPosition { key, change }| {
                let (revision, position) = change.unwrap_or_default();
                v1::HistoryPlace { key, revision: revision.get(), position }
            }),
            compacted_revision: compacted.get(),
            revision_at: None,
        }),
        QueryReply::RevisionAt { revision, next_change } => {
            let (next, next_time_ms) = next_change.unwrap_or_default();
            let revision = revision.unwrap_or_default().get();
            let revision_at = Some(v1::RevisionAt { revision, next_revision: next.get(), next_time_ms });
            Ok(v1::HistoryResponse { header: Some(header), revision_at, ..v1::HistoryResponse::default() })
        }
        QueryReply::AmbiguousTime(steps) => {
            let reason = oarlock_types::time::describe_steps(&steps, "revision");
            Err(errors::plain(&super::invalid(format!("{reason}. Name a revision instead (--revision)"))))
        }
        _ => Err(errors::internal("a question for history was answered with something else")),
    }
}

fn timed_change(event: Event) -> Option<v1::WatchEvent> {
    let time_ms = event.stamp_ms;
    Some(v1::WatchEvent { time_ms, ..watch::change(event, None)? })
}

/// Converts the reply to a query for the outcome of a request.
pub fn get_outcome(response: MemberReply) -> Out<v1::GetOutcomeResponse> {
    let (header, answer) = answer(response, "a question for an outcome")?;
    match answer {
        QueryReply::Outcome(remembered) => Ok(v1::GetOutcomeResponse {
            header: Some(header),
            known: remembered.is_some(),
            outcome: remembered.map(outcome),
        }),
        _ => Err(errors::internal("a question for an outcome was answered with something else")),
    }
}

/// Converts a stored outcome.
pub fn outcome(outcome: CommandResult) -> v1::Outcome {
    use v1::outcome::Result as Kind;
    let (revision, index, result) = match outcome {
        Ok(reply) => {
            let kind = match reply.body {
                ReplyBody::Txn(results) => Kind::Txn(txn::reply(results)),
                reply => subjects::remembered(reply).unwrap_or(Kind::Done(true)),
            };
            (reply.revision.get(), reply.index.get(), kind)
        }
        Err(rejection) => (0, 0, Kind::Rejected(errors::rejection(&rejection))),
    };
    v1::Outcome { revision, index, result: Some(result) }
}

/// Returns the reply to a query, with a header that has its revision and index.
pub fn answer(response: MemberReply, asked: &str) -> Out<(v1::Header, QueryReply)> {
    match response {
        MemberReply::Answer { answer, revision, index } => {
            Ok((v1::Header { revision: revision.get(), index, ..v1::Header::default() }, answer))
        }
        other => Err(unexpected(asked, &other)),
    }
}

/// Creates the error for a write that has got the result of another kind of write.
pub fn other_write(asked: &str, header: &v1::Header) -> v1::Error {
    if !header.repeated {
        return errors::internal(format!("{asked} was answered with something else"));
    }
    v1::Error {
        code: v1::ErrorCode::InvalidArgument.into(),
        certainty: v1::Certainty::Rejected.into(),
        message: format!(
            "{asked} was not executed, because its idempotency key or sequence belongs to another write, of \
             revision {}; give each write its own",
            header.revision
        ),
        ..v1::Error::default()
    }
}

/// Creates the error for a reply that does not fit the request.
pub fn unexpected(asked: &str, response: &MemberReply) -> v1::Error {
    let kind = match response {
        MemberReply::Written(_) => "a write's reply",
        MemberReply::Answer { .. } => "a read's answer",
        MemberReply::Alive { .. } => "a keep-alive's answer",
        MemberReply::Members { .. } => "a list of members",
        MemberReply::Done => "a bare confirmation",
        MemberReply::TimeLeft { .. } => "a time that is left",
        MemberReply::Status(_) => "a status",
    };
    errors::internal(format!("{asked} was answered with {kind}"))
}
