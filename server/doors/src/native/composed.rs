//! Building blocks of the calls that a door composes of reads and transactions: queues, registrations and jobs.
//!
//! Each step is a request to the node on behalf of the caller. So it has the caller's permissions, quotas and audit
//! records, and the state machine knows nothing of these calls.

use super::convert::outcome::{self, Out};
use super::convert::{Form, invalid};
use super::door::{NativeDoor, Signed};
use super::errors::{self, status};
use crate::ask::follow::{Feed, FeedMessage};
use bytes::Bytes;
use oarlock_base::ledger::{Charge, MemoryUse};
use oarlock_base::net::remote;
use oarlock_node::core::request::{
    Consistency, MemberReply, MemberRequest, Refusal, WatchSpec, WriteRequest,
};
use oarlock_node::shell::handle::StreamPurpose;
use oarlock_proto::v1;
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, KeyRange, KeyValue, KvOp, KvOpReply, KvPut, KvTxn, QueryReply,
    RangeQuery, RangeReply, ReplyBody, TxnReply,
};
use oarlock_types::level::Gate;
use oarlock_types::{Caller, Command, Query, Revision, SessionId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Longest wait of a long poll. A client notices a silent member after little more than this.
pub const WAIT_MAX: Duration = Duration::from_secs(5);
/// Memory of a waiting call, with its watch and without its request.
const WAITING_CALL_BYTES: usize = 8 * 1024;

/// Serves a unary call that needs the release level of `gate`.
pub async fn serve<T, A: Signed, F: Future<Output = Out<A>>>(
    door: &Arc<NativeDoor>,
    gate: Gate,
    request: Request<T>,
    call: impl FnOnce(Arc<NativeDoor>, T) -> F,
) -> Result<Response<A>, Status> {
    let door = door.admit(request.metadata())?;
    door.check_gate(gate).await.map_err(status)?;
    let response = call(door.clone(), request.into_inner()).await.map_err(status)?;
    Ok(Response::new(response.signed(&door)))
}

impl NativeDoor {
    /// Refuses a call that the programs of some members lack, so that a client never finds it at only some members.
    pub async fn check_gate(&self, gate: Gate) -> Out<()> {
        let is_open = || self.handle().release_level().allows(gate);
        if is_open() {
            return Ok(());
        }

        // The client may know from another member that the level has risen.
        self.query_as_server(Query::ReadTxn(KvTxn::default()), Consistency::Linearizable).await?;
        if is_open() {
            return Ok(());
        }

        let upgrade = self.handle().status_now().upgrade.clone();
        let what = gate.description();
        Err(self.error(&if upgrade.blockers.is_empty() && upgrade.known.allows(gate) {
            // A new cluster is in this state for a moment.
            Refusal::NotProposed {
                reason: format!("{what} needs a release level that is about to be reached"),
            }
        } else {
            Refusal::TooEarly { what, blockers: upgrade.blockers }
        }))
    }

    /// Converts the refusal of a malformed request into its error.
    pub fn valid<T>(&self, converted: Form<T>) -> Out<T> {
        converted.map_err(|refusal| self.error(&refusal))
    }

    /// Creates the error for a malformed request.
    pub fn malformed(&self, what: impl Into<String>) -> v1::Error {
        self.error(&invalid(what))
    }

    /// Asks the state on behalf of the caller. Returns the answer with its revision.
    pub async fn query(&self, query: Query, consistency: Consistency) -> Out<(Revision, QueryReply)> {
        let reply = self.ask(MemberRequest::Read { query, consistency, timeout_ms: 0 }).await?;
        with_revision(reply)
    }

    /// Asks the state with the server's rights. The caller must learn only what it is entitled to.
    pub async fn query_as_server(
        &self,
        query: Query,
        consistency: Consistency,
    ) -> Out<(Revision, QueryReply)> {
        let read = MemberRequest::Read { query, consistency, timeout_ms: 0 };
        let reply = self.handle().call_as(&Caller::Server, read).await;
        with_revision(reply.map_err(|refusal| self.error(&refusal))?)
    }

    /// Reads one page of a range.
    pub async fn read_page(
        &self,
        query: RangeQuery,
        consistency: Consistency,
    ) -> Out<(Revision, RangeReply)> {
        match self.query(Query::Range(query), consistency).await? {
            (revision, QueryReply::Range(page)) => Ok((revision, page)),
            _ => Err(errors::internal("a range was answered with something else")),
        }
    }

    /// Reads one page of each range, all at one revision.
    pub async fn read_pages<const N: usize>(
        &self,
        queries: [RangeQuery; N],
        consistency: Consistency,
    ) -> Out<[RangeReply; N]> {
        let reads = unconditional(queries.into_iter().map(KvOp::Range).collect());
        let (_, answer) = self.query(Query::ReadTxn(reads), consistency).await?;
        let results = if let QueryReply::Txn(reply) = answer { reply.results } else { Vec::new() };
        let page = |result| if let KvOpReply::Range(page) = result { Some(page) } else { None };
        let pages: Vec<RangeReply> = results.into_iter().filter_map(page).collect();
        pages.try_into().map_err(|_| errors::internal("ranges were answered with something else"))
    }

    /// Reads a key.
    pub async fn read_key(&self, key: &Bytes, consistency: Consistency) -> Out<(Revision, Option<KeyValue>)> {
        let (revision, mut page) =
            self.read_page(RangeQuery::of(KeyRange::Key(key.clone())), consistency).await?;
        Ok((revision, page.records.pop()))
    }

    /// Executes a transaction with the ids, guards and timeout of `options`, even if it changes nothing.
    pub async fn write_txn(&self, txn: KvTxn, options: &WriteRequest) -> Out<(v1::Header, TxnReply)> {
        let write = WriteRequest { command: Command::Txn(txn), ..options.clone() };
        match self.ask(MemberRequest::Write(write)).await? {
            MemberReply::Written(reply) => {
                let header = outcome::written_header(&reply);
                match reply.body {
                    ReplyBody::Txn(results) => Ok((header, results)),
                    _ => Err(outcome::other_write("the call", &header)),
                }
            }
            other => Err(outcome::unexpected("a transaction", &other)),
        }
    }

    /// Charges a waiting call to its client's account.
    pub fn charge_wait(&self, request_bytes: usize) -> Out<Charge> {
        let account = remote::account();
        let bytes = WAITING_CALL_BYTES + request_bytes;
        if !account.has_room_for_stream(bytes) {
            return Err(self.error(&Refusal::Busy { queue: "the memory for streams" }));
        }
        Ok(account.charge(MemoryUse::Standing, bytes))
    }

    /// Waits until a watch has an event, has lost events, or the deadline has passed. The watch has the server's
    /// rights. Fails when the member stops serving, so that the client goes to another.
    pub async fn wait_for_event(&self, spec: WatchSpec, deadline: Instant) -> Out<()> {
        let event = async {
            let mut feed = Feed::open(self.handle(), Caller::Server, spec)?;
            while matches!(feed.next().await?, FeedMessage::Created | FeedMessage::Progress { .. }) {}
            Ok(())
        };
        self.valid(tokio::select! {
            ended = tokio::time::timeout_at(deadline, event) => ended.unwrap_or(Ok(())),
            reason = self.handle().wait_until_out_of_service(StreamPurpose::Grant) => {
                Err(Refusal::NotProposed { reason: reason.to_string() })
            }
        })
    }
}

fn with_revision(reply: MemberReply) -> Out<(Revision, QueryReply)> {
    let (header, answer) = outcome::answer(reply, "a question")?;
    Ok((Revision(header.revision), answer))
}

/// Corrects the certainty of a temporary error after a call's write, so that the client repeats the call.
pub fn after_write(error: v1::Error) -> v1::Error {
    if error.certainty() == v1::Certainty::Rejected {
        return error;
    }
    v1::Error { certainty: v1::Certainty::Unknown.into(), ..error }
}

/// Cuts a text after at most this many bytes, between two characters.
pub fn cut_text(text: &str, bytes_max: usize) -> &str {
    let end = (0..=text.len().min(bytes_max)).rfind(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or(0)]
}

/// Returns the end of a long poll that begins now.
pub fn deadline_after(wait_ms: u32) -> Instant {
    Instant::now() + Duration::from_millis(wait_ms.into()).min(WAIT_MAX)
}

/// Returns the header of a response that was read at a revision.
pub fn header_at(revision: Revision) -> Option<v1::Header> {
    Some(v1::Header { revision: revision.get(), ..v1::Header::default() })
}

/// Converts the options of a request, for [`NativeDoor::write_txn`].
pub fn write_options(options: Option<v1::WriteOptions>) -> Form<WriteRequest> {
    super::convert::write::write(Command::Txn(KvTxn::default()), options)
}

/// Returns the options of a write that has no id and no guard.
pub fn no_options() -> WriteRequest {
    WriteRequest::of(Command::Txn(KvTxn::default()))
}

/// Creates a transaction without conditions.
pub fn unconditional(then: Vec<KvOp>) -> KvTxn {
    KvTxn { then, ..KvTxn::default() }
}

/// Creates a transaction that does nothing if a key has changed since it was read.
pub fn if_unchanged(key: &Bytes, read: Option<&KeyValue>, then: Vec<KvOp>) -> KvTxn {
    let revision = read.map_or(Revision(0), |record| record.mod_revision);
    KvTxn { compare: vec![equal(key, CompareTarget::ModRevision(revision))], then, otherwise: Vec::new() }
}

/// Creates the condition that a field of a key has a value.
pub fn equal(key: &Bytes, target: CompareTarget) -> Compare {
    Compare { range: KeyRange::Key(key.clone()), target, op: CompareOp::Equal }
}

/// Creates the put of a key without an owner.
pub fn put(key: Bytes, value: impl Into<Bytes>) -> KvOp {
    put_owned(key, value, SessionId(0))
}

/// Creates the put of a key that ends with a session.
pub fn put_owned(key: Bytes, value: impl Into<Bytes>, owner: SessionId) -> KvOp {
    KvOp::Put(KvPut { key, value: value.into(), owner, ..KvPut::default() })
}

/// Creates the deletion of a key.
pub fn delete(key: Bytes) -> KvOp {
    KvOp::Delete { range: KeyRange::Key(key), want_previous: false, limit: 0 }
}

/// Encodes a record that has only texts and numbers.
pub fn to_json(record: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(record).expect("texts and numbers become JSON").into()
}
