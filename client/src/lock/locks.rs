//! Queries about locks, semaphores and elections, and their revocation by operators.

use super::claim::Claim;
use super::info::{ObjectInfo, ObjectSummary, Place, WaitGraph};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::rpc;
use bytes::Bytes;
use oarlock_proto::v1::{self, object_answer::Answer, object_refusal::Reason};

/// Maximum number of waiters that [`Locks::describe`] reads.
const QUEUE_MAX: u64 = 1000;

/// Access to all locks, semaphores and elections: `client.locks().describe("a").await?`.
#[derive(Clone)]
pub struct Locks {
    client: Client,
}

impl Client {
    /// Returns access to locks, semaphores and elections without a session.
    pub fn locks(&self) -> Locks {
        Locks { client: self.clone() }
    }
}

macro_rules! read {
    ($self:ident, $method:ident, $request:expr, $kind:ident) => {{
        let request = $request;
        let answer =
            $self.client.call(true, |connection| rpc::locks::$method(connection, request.clone())).await?;
        match answer.answer {
            Some(Answer::$kind(read)) => Ok((read, answer.header.unwrap_or_default().revision)),
            _ => Err(Error::Unknown {
                message: "the server answered with something else than was asked".into(),
            }),
        }
    }};
}

macro_rules! write {
    ($self:ident, $method:ident, $request:expr) => {{
        let request = $request;
        let idempotency = $self.client.new_idempotency_key();
        let send = |connection, not_after_ms| {
            let mut request = request.clone();
            let idempotency = idempotency.clone();
            request.options = Some(v1::WriteOptions { idempotency, not_after_ms, ..Default::default() });
            rpc::locks::$method(connection, request)
        };
        let is_named = idempotency.is_some();
        $self.client.named_write(is_named, send, |response| response.header.as_ref()).await.map(drop)
    }};
}

impl Locks {
    /// Lists the locks whose name begins with a prefix, ordered by name.
    pub async fn list(&self, prefix: impl Into<Bytes>) -> Result<Vec<ObjectSummary>> {
        let prefix = prefix.into();
        let (mut found, mut after) = (Vec::<ObjectSummary>::new(), Bytes::new());
        loop {
            let (page, _) = self.page(prefix.clone(), after, 0).await?;
            found.extend(page.objects.into_iter().map(ObjectSummary::from));
            match found.last() {
                Some(last) if page.more => after = last.name.clone(),
                Some(_) | None => return Ok(found),
            }
        }
    }

    pub(crate) async fn page(
        &self,
        prefix: Bytes,
        after: Bytes,
        limit: u64,
    ) -> Result<(v1::object_answer::Objects, u64)> {
        read!(self, list, v1::ListObjectsRequest { prefix, after, limit, options: None }, Listed)
    }

    /// Returns one lock, with all its holders and the first 1000 waiters; `None` if it has neither holders nor waiters.
    pub async fn describe(&self, name: impl Into<Bytes>) -> Result<Option<ObjectInfo>> {
        self.find(name.into(), QUEUE_MAX).await
    }

    /// Returns one lock with its first waiters. Unlike a list, this needs only the permission for that name.
    pub(crate) async fn find(&self, name: Bytes, limit: u64) -> Result<Option<ObjectInfo>> {
        match self.existing(name, 0, limit).await {
            Ok((found, _)) => Ok(Some(found.into())),
            Err(error) if error.is_refused(Reason::NobodyHolds) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn existing(&self, name: Bytes, skip: u64, limit: u64) -> Result<(v1::ObjectInfo, u64)> {
        read!(self, describe, v1::DescribeObjectRequest { name, skip, limit, options: None }, Described)
    }

    /// Returns the graph of claims that wait for each other, starting from the queue of a lock, with its cycles.
    pub async fn why(&self, name: impl Into<Bytes>) -> Result<WaitGraph> {
        let request = v1::WhyRequest { name: name.into(), options: None };
        let read: Result<(v1::WaitGraph, u64)> = read!(self, why, request, Why);
        read.map(|(graph, _)| graph.into())
    }

    /// Returns the locks that a session holds and waits for, with their names, held ones first. Returns at most one
    /// page of 4 MiB.
    ///
    /// # Errors
    /// [`Error::Rejected`] with [`SessionNotFound`](v1::ErrorCode::SessionNotFound).
    pub async fn of_session(&self, session: u64) -> Result<Vec<(Bytes, Place)>> {
        let request = v1::ObjectsOfSessionRequest { session, request: None, options: None };
        let read: Result<(v1::object_answer::Places, u64)> = read!(self, of_session, request, OfSession);
        let (places, _) = read?;
        let one = |place: v1::NamedPlace| (place.name, place.place.unwrap_or_default().into());
        Ok(places.places.into_iter().map(one).collect())
    }

    /// Revokes a claim: it loses the lock or its position in the queue, or its lock delay ends. For operators.
    ///
    /// # Errors
    /// [`Error::Rejected`] with its [`refusal`](Error::refusal) if the claim neither holds the lock nor waits
    /// for it.
    pub async fn revoke(&self, name: impl Into<Bytes>, claim: Claim) -> Result<()> {
        let claim = Some(claim.into());
        write!(self, revoke, v1::RevokeRequest { name: name.into(), claim, options: None })
    }

    /// Asks the holders to release a lock. They receive `by` and `reason`, each at most 1024 bytes.
    ///
    /// # Errors
    /// [`Error::Rejected`] with its [`refusal`](Error::refusal) if the lock has no holder.
    pub async fn request_revocation(
        &self,
        name: impl Into<Bytes>,
        by: impl Into<String>,
        reason: impl Into<String>,
    ) -> Result<()> {
        let (name, by, reason) = (name.into(), by.into(), reason.into());
        write!(self, request_revocation, v1::RequestRevocationRequest { name, by, reason, options: None })
    }
}
