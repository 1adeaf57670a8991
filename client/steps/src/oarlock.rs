//! Environment for production: uses Oarlock through its client, and the system clock.
//!
//! With several sites, a read or write returns only when its revision is covered, or the client's short wait for that
//! is over. A protocol may act outside after any step, and a failover must not forget why it did.

use crate::environment::{
    Environment, KeyChange, KeyCondition, KeySnapshot, KeySpan, KeyWrite, KeyWriteReply,
};
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use oarlock_client::txn::Txn;
use oarlock_client::{
    Client, Error, KeyRange, KeyValue, Page, Session, between, compare, key, op, prefix, wire,
};
use std::time::SystemTime;

/// Maximum number of concurrent reads.
const READS_MAX: usize = 32;

/// Environment for production: uses Oarlock through its client, and the system clock.
pub struct OarlockEnvironment {
    client: Client,
    session: WriteSession,
}

/// Session that writes use.
enum WriteSession {
    None,
    /// Writes need this session, and fail when it has ended.
    Required(Session),
    /// Writes use the stream of a session while there is one, because this is the cheapest way.
    Optional(Box<dyn Fn() -> Option<Session> + Send + Sync>),
}

impl OarlockEnvironment {
    /// Creates an environment that writes without a session.
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone(), session: WriteSession::None }
    }

    /// Creates an environment that writes through a session. Each write happens exactly once while the session is open,
    /// and keys can belong to the session.
    pub fn with_session(session: &Session) -> Self {
        Self { client: session.client().clone(), session: WriteSession::Required(session.clone()) }
    }

    /// Creates an environment that writes through the session that `current` returns. If the session has ended, or
    /// `current` returns `None`, it writes without a session. If the session ends during a write, the write may have
    /// happened, and returns [`Error::Unknown`].
    pub fn with_current_session(
        client: &Client,
        current: impl Fn() -> Option<Session> + Send + Sync + 'static,
    ) -> Self {
        Self { client: client.clone(), session: WriteSession::Optional(Box::new(current)) }
    }

    /// Reads a span at a revision; 0 means the current one.
    async fn read_span(&self, span: KeySpan, revision: u64) -> Result<Page, Error> {
        let (limit, keys_only) = (span.limit, span.keys_only);
        let read = self.client.range(range(span));
        let read = if revision == 0 { read } else { read.at(revision) };
        let read = if keys_only { read.keys_only() } else { read };
        match limit {
            Some(limit) => read.limit(limit as u64).all().await,
            None => read.all().await,
        }
    }

    fn session(&self) -> Option<Session> {
        match &self.session {
            WriteSession::None => None,
            WriteSession::Required(session) => Some(session.clone()),
            WriteSession::Optional(current) => current().filter(|session| !session.is_over()),
        }
    }

    fn txn(&self, write: KeyWrite) -> Txn {
        let session = self.session();
        let mut txn = session.as_ref().map_or_else(|| self.client.txn(), Session::txn);
        for condition in write.when {
            txn = txn.when(match condition {
                KeyCondition::Absent(key) => compare::version(key).eq(0_u64),
                KeyCondition::Present(key) => compare::version(key).gt(0_u64),
                KeyCondition::Unchanged(key, revision) => compare::mod_revision(key).eq(revision),
            });
        }
        for change in write.then {
            txn = txn.then(match change {
                KeyChange::Put(key, value) => op::put(key, value),
                KeyChange::PutOwned(key, value) => {
                    op::put_owned(key, value, session.as_ref().map_or(0, Session::id))
                }
                KeyChange::Delete(single) => op::delete(key(single)),
                KeyChange::DeletePrefix(start) => op::delete(prefix(start)),
                KeyChange::Other(op) => op,
            });
        }
        let txn = write.read.into_iter().fold(txn, |txn, span| txn.then(read_op(span)));
        let txn = write.otherwise.into_iter().fold(txn, |txn, span| txn.otherwise(read_op(span)));
        write.guards.into_iter().fold(txn, Txn::guard)
    }
}

fn range(span: KeySpan) -> KeyRange {
    match span.end {
        None => key(span.start),
        Some(end) => between(span.start.as_bytes()..end.as_bytes()),
    }
}

/// Converts a span to a read within a transaction.
fn read_op(span: KeySpan) -> wire::Op {
    let (limit, keys_only) = (span.limit.unwrap_or(0), span.keys_only);
    let mut read = op::range(range(span));
    if let Some(wire::op::Op::Range(range)) = &mut read.op {
        (range.limit, range.keys_only) = (limit as u64, keys_only);
    }
    read
}

#[async_trait]
impl Environment for OarlockEnvironment {
    fn now(&self) -> SystemTime {
        SystemTime::now()
    }

    async fn sleep_until(&self, time: SystemTime) {
        tokio::time::sleep(time.duration_since(SystemTime::now()).unwrap_or_default()).await;
    }

    async fn read(&self, spans: Vec<KeySpan>) -> Result<KeySnapshot, Error> {
        let mut spans = spans.into_iter();
        let Some(first) = spans.next() else { return Ok(KeySnapshot::default()) };
        // The first span is read linearizably, and the others at its revision.
        let first = self.read_span(first, 0).await?;
        let (cluster, revision) = (first.cluster_id, first.revision);
        let others: Vec<_> = spans.map(|span| self.read_span(span, revision)).collect();
        let others: Vec<Page> = stream::iter(others).buffered(READS_MAX).try_collect().await?;
        self.client.cover_before_acting(revision).await?;
        let records = std::iter::once(first).chain(others).flat_map(|page| page.records);
        Ok(KeySnapshot { cluster, ..records.collect() })
    }

    async fn write(&self, write: KeyWrite) -> Result<KeyWriteReply, Error> {
        let has_reads = !write.read.is_empty();
        let is_session_optional = matches!(self.session, WriteSession::Optional(_));
        let outcome = self.txn(write).await.map_err(|error| match error {
            Error::SessionLost { .. } if is_session_optional => Error::Unknown { message: error.to_string() },
            other => other,
        })?;
        self.client.cover_before_acting(outcome.revision).await?;
        if outcome.repeated && has_reads {
            // The write was repeated after a lost response. Servers remember that it has happened, but not always the
            // records that it has read.
            return Err(Error::Unknown { message: "it happened, and what it read was lost".to_owned() });
        }
        let ranges = outcome.results.into_iter().filter_map(|result| match result.result {
            Some(wire::op_result::Result::Range(range)) => Some(range.records),
            _ => None,
        });
        let read = ranges.flatten().map(KeyValue::from).collect();
        Ok(match outcome.succeeded {
            true => KeyWriteReply::Done { revision: outcome.revision, read },
            false => KeyWriteReply::ConditionFailed { read },
        })
    }
}
