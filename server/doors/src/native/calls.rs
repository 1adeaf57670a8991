//! The unary calls that clients make most. Each sends one request to the node, so the port can serve them
//! without a task; see [`unary`](crate::port::unary).

use super::convert::{Form, outcome, read, session};
use super::door::{NativeDoor, Signed};
use super::errors::status;
use super::identity::check_expected_cluster;
use super::key_reuse;
use super::ops::within;
use super::session::explain_keep_alive;
use crate::port::unary::{CallStep, Unary, UnaryRequest};
use oarlock_node::core::request::{self, MemberRequest};
use oarlock_proto::v1;
use oarlock_types::{Caller, SessionId};
use prost::Message;
use std::sync::Arc;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Response, Status};

/// Defines calls that only convert the message into a request for the node, and the node's reply into the
/// response. `$size` returns the part of the message's size that counts against the largest request.
macro_rules! calls {
    ($($(#[$about:meta])* $call:ident, $path:literal:
        $question:ident of $size:expr, by $ask:expr, $answer:ident by $reply:path;)*) => {$(
        $(#[$about])*
        pub struct $call;

        impl Unary for $call {
            type Service = Arc<NativeDoor>;
            type RequestMessage = v1::$question;
            type ResponseMessage = v1::$answer;
            const PATH: &'static str = $path;

            fn begin(
                door: &Arc<NativeDoor>,
                metadata: &MetadataMap,
                message: v1::$question,
            ) -> Result<UnaryRequest<Self>, Status> {
                check_expected_cluster(door.handle(), metadata.as_ref())?;
                let who = door.caller(metadata)?;
                let size: fn(&v1::$question) -> usize = $size;
                let convert: fn(v1::$question, &MetadataMap) -> Form<MemberRequest> = $ask;
                let ask = within(size(&message), door.limits().request_bytes)
                    .and_then(|()| convert(message, metadata));
                Ok(UnaryRequest { who, ask: ask.map_err(|refusal| door.refuse(refusal))?, call: Self })
            }

            fn end(self, door: &Arc<NativeDoor>, reply: request::RequestResult) -> CallStep<v1::$answer> {
                let metadata = key_reuse::report(&reply);
                let answer = reply.map_err(|refusal| door.error(&refusal)).and_then($reply);
                let answer = answer.map(|answer| answer.signed(door)).map_err(status);
                CallStep::Now(answer.map(|answer| Response::from_parts(metadata, answer, Extensions::new())))
            }
        }
    )*};
}

calls! {
    /// `Kv.Range`: reads keys.
    Range, "/oarlock.v1.Kv/Range":
        RangeRequest of |_| 0, by |range, _| read::range(&range), RangeResponse by outcome::range;
    /// `Kv.Put`: writes a key.
    Put, "/oarlock.v1.Kv/Put":
        PutRequest of |put| put.value.len(), by key_reuse::put, PutResponse by outcome::put;
    /// `Kv.Delete`: deletes keys.
    Delete, "/oarlock.v1.Kv/Delete":
        DeleteRequest of |_| 0, by key_reuse::delete, DeleteResponse by outcome::delete;
    /// `Kv.Txn`: a transaction.
    Txn, "/oarlock.v1.Kv/Txn":
        TxnRequest of Message::encoded_len, by key_reuse::txn, TxnResponse by outcome::txn;
    /// `Kv.GetOutcome`: the outcome of an earlier write.
    GetOutcome, "/oarlock.v1.Kv/GetOutcome":
        GetOutcomeRequest of |_| 0, by |get, _| read::outcome(get), GetOutcomeResponse by outcome::get_outcome;
    /// `Kv.CheckToken`: whether a fencing token is current.
    CheckToken, "/oarlock.v1.Kv/CheckToken":
        CheckTokenRequest of |_| 0, by |get, _| read::check_token(get), CheckTokenResponse by outcome::check_token;
    /// `Kv.History`: earlier changes of keys.
    History, "/oarlock.v1.Kv/History":
        HistoryRequest of |_| 0, by |get, _| read::history(get), HistoryResponse by outcome::history;
}

/// `Sessions.KeepAlive`: keeps a session alive.
pub struct KeepAliveCall {
    session: SessionId,
    who: Caller,
}

impl Unary for KeepAliveCall {
    type Service = Arc<NativeDoor>;
    type RequestMessage = v1::KeepAliveRequest;
    type ResponseMessage = v1::KeepAliveResponse;
    const PATH: &'static str = "/oarlock.v1.Sessions/KeepAlive";

    fn begin(
        door: &Arc<NativeDoor>,
        metadata: &MetadataMap,
        message: v1::KeepAliveRequest,
    ) -> Result<UnaryRequest<Self>, Status> {
        check_expected_cluster(door.handle(), metadata.as_ref())?;
        let who = door.caller(metadata)?;
        let session = session::id(message.session).map_err(|refusal| door.refuse(refusal))?;
        let call = Self { session, who: who.clone() };
        Ok(UnaryRequest { who, ask: MemberRequest::KeepAlive { session }, call })
    }

    fn end(self, door: &Arc<NativeDoor>, reply: request::RequestResult) -> CallStep<v1::KeepAliveResponse> {
        let reply = reply.map_err(|refusal| explain_keep_alive(refusal, &self.who, self.session));
        let valid_for_ms = reply.map_err(|refusal| door.error(&refusal)).and_then(session::alive);
        let answer = |valid_for_ms| {
            let (header, session) = (Some(door.header_now()), self.session.get());
            Response::new(v1::KeepAliveResponse { header, session, valid_for_ms })
        };
        CallStep::Now(valid_for_ms.map(answer).map_err(status))
    }
}
