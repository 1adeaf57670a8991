//! Joining a pool.

use super::member::Member;
use super::member_task::MemberTask;
use super::owned::Owned;
use super::routes::PoolRef;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::session::{Session, SessionBuilder};
use bytes::Bytes;
use oarlock_proto::v1;
use std::time::Duration;

/// Pool that a session can join. Created by [`Session::pool`].
#[derive(Clone, Debug)]
pub struct PoolOfSession {
    session: Session,
    pool: Bytes,
}

impl Session {
    /// Returns a pool to join: `session.pool("carts").join("carts-7").start().await?`.
    pub fn pool(&self, name: impl Into<Bytes>) -> PoolOfSession {
        PoolOfSession { session: self.clone(), pool: name.into() }
    }
}

impl PoolOfSession {
    /// Joins the pool as this instance. The name must be unique in the pool, and the same after a restart of the
    /// program.
    pub fn join(self, instance: impl Into<Bytes>) -> JoinBuilder {
        JoinBuilder::new(self.session.client().clone(), Some(self.session), self.pool, instance.into())
    }
}

impl PoolRef {
    /// Joins the pool as this instance, with a session of its own, and waits through an outage for that:
    /// `client.pool("carts").join("carts-7").start().await?`. See [`PoolOfSession::join`].
    pub fn join(&self, instance: impl Into<Bytes>) -> JoinBuilder {
        JoinBuilder::new(self.client.clone(), None, self.pool.clone(), instance.into())
    }
}

/// Default interval for load reports.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// Builder of a member.
#[must_use = "nothing happens until `start` is awaited"]
pub struct JoinBuilder {
    /// Session of the caller; `None` if the member opens its own.
    session: Option<Session>,
    own_session: SessionBuilder,
    request: v1::JoinPoolRequest,
    report_every: Duration,
}

impl JoinBuilder {
    fn new(client: Client, session: Option<Session>, pool: Bytes, instance: Bytes) -> Self {
        let request = v1::JoinPoolRequest { pool, instance, capacity: 1, ..Default::default() };
        Self { session, own_session: client.session(), request, report_every: REPORT_EVERY }
    }

    /// Sets the timeout of the member's own session. Default: 10 s. Does not change a session that the caller provides.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.own_session = self.own_session.timeout(timeout);
        self
    }

    /// Sets the failure domain. Default: none.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.request.zone = zone.into();
        self
    }

    /// Sets the member's share of the load, relative to other members. Default: 1.
    pub fn capacity(mut self, capacity: u32) -> Self {
        self.request.capacity = capacity;
        self
    }

    /// Sets the address at which clients reach the member. Routing tables contain it. Default: none.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.request.address = address.into();
        self
    }

    /// Sets metadata that other clients can read.
    pub fn metadata(mut self, metadata: impl Into<Bytes>) -> Self {
        self.request.metadata = metadata.into();
        self
    }

    /// Sets the interval over which [`count`](super::MemberHandle::count)ed work is summed up and, if it
    /// changed enough, reported. Default: 10 s.
    pub fn report_every(mut self, interval: Duration) -> Self {
        self.report_every = interval.max(Duration::from_millis(100));
        self
    }

    /// Joins the pool. If the instance is still a member with another session, for example after a crash and a quick
    /// restart, this waits until that session has ended. The member then stays until it leaves. If its session is lost,
    /// it loses all its shards and joins again with a new session and the same name.
    ///
    /// # Errors
    /// The rejection by the cluster, for example because the pool does not exist;
    /// [`Error::SessionLost`] if the caller's session ends first; [`Error::is_shutdown`].
    pub async fn start(self) -> Result<Member> {
        if let Some(session) = &self.session {
            return self.start_with(session).await;
        }
        loop {
            match self.start_with(&self.own_session.clone().open_when_available().await?).await {
                Err(Error::SessionLost { .. }) => {}
                started => return started,
            }
        }
    }

    async fn start_with(&self, session: &Session) -> Result<Member> {
        let lifecycle = &session.client().inner.lifecycle;
        let permit = lifecycle.begin_work()?;
        let request = self.request.clone();
        let owned = Owned::new(request.pool.clone(), session.validity());
        let (member, channels) = Member::new(request.pool.clone(), request.instance.clone(), owned.clone());
        let (mut task, started) =
            MemberTask::new(session.clone(), request, owned, channels, self.report_every);
        if self.session.is_none() {
            task.own_session();
        }
        task.start(permit);

        let gone = |_| Error::Unknown { message: "the member's task ended before it joined".into() };
        lifecycle.unless_stopping(async { started.await.map_err(gone)? }).await?;
        Ok(member)
    }
}
