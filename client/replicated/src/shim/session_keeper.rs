//! Connection of a shim to Oarlock, with the session that shows that the shim is alive.

use super::core::ShimProtocol;
use super::records::{ShimKeys, ShimRecord, write};
use futures::future;
use oarlock_client::{Client, Error, KeyValue, Session};
use oarlock_steps::OarlockEnvironment;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Session timeout, after which other shims take over the calls of a shim that has died.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before another attempt to open a session.
const PAUSE: Duration = Duration::from_secs(1);
/// Timeout for asking a member whether it knows a leader.
const STATUS_TIME: Duration = Duration::from_millis(500);

/// Keeps the session of a shim open.
pub(super) struct SessionKeeper {
    client: Client,
    place: ShimKeys,
    /// `None` until the cluster was reached.
    session: watch::Sender<Option<Session>>,
}

impl SessionKeeper {
    pub(super) fn new(client: Client, place: ShimKeys) -> Arc<Self> {
        Arc::new(Self { client, place, session: watch::Sender::new(None) })
    }

    /// Returns the session if it is open.
    pub(super) fn session(&self) -> Option<Session> {
        self.session.borrow().clone().filter(|session| !session.is_over())
    }

    /// Returns the key of this shim, which exists as long as its session.
    pub(super) fn shim_key(&self) -> String {
        self.place.shim(self.session.borrow().as_ref().map_or(0, Session::id))
    }

    /// Creates the protocol for this shim.
    pub(super) fn protocol(self: &Arc<Self>) -> ShimProtocol {
        let (sessions, keys) = (self.clone(), self.clone());
        let environment = OarlockEnvironment::with_current_session(&self.client, move || sessions.session());
        ShimProtocol::new(Arc::new(environment), Box::new(move || keys.shim_key()), self.place.clone())
    }

    /// Waits for a session, at most for `patience`. Returns whether there is one.
    pub(super) async fn is_ready_within(&self, patience: Duration) -> bool {
        let mut session = self.session.subscribe();
        let opened = session.wait_for(|session| session.as_ref().is_some_and(|session| !session.is_over()));
        matches!(tokio::time::timeout(patience, opened).await, Ok(Ok(_)))
    }

    /// Returns why Oarlock is unavailable: it has no majority, or is unreachable. `error` is the last error of a call.
    pub(super) async fn why_away(&self, error: &str) -> String {
        let members = self.client.endpoints();
        let asked = members.iter().map(|member| self.client.status_of(member, STATUS_TIME));
        let answers: Vec<_> = future::join_all(asked).await.into_iter().flatten().collect();
        let has_leader = answers.iter().any(|status| status.leader_id != 0);
        match answers.len() {
            0 => format!("no member of Oarlock is reached: {error}"),
            _ if has_leader => format!("Oarlock: {error}"),
            here => format!(
                "Oarlock has no majority: {here} of the {} members that this shim knows answer, and none has a leader",
                members.len()
            ),
        }
    }

    /// Keeps a session open while this future is polled. `address` is the URL for other shims. `tell` gets the first
    /// refusal, such as that for a missing permission.
    pub(super) async fn keep_session(&self, address: String, tell: impl Fn(&str)) {
        let value = write(&ShimRecord { address });
        let mut is_told = false;
        loop {
            match self.open(&value).await {
                Ok(session) => {
                    let lost = session.lost();
                    self.session.send_replace(Some(session));
                    lost.await;
                }
                // Each attempt has another key, and so another message.
                Err(error @ Error::Rejected { .. }) if !is_told => {
                    is_told = true;
                    tell(&error.to_string());
                }
                Err(_) => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn open(&self, value: &[u8]) -> Result<Session, Error> {
        let session = self.client.session().timeout(SESSION_TIMEOUT).open().await?;
        session.put_ephemeral(self.place.shim(session.id()), value.to_vec()).await?;
        Ok(session)
    }

    /// Returns the live shims by their keys.
    pub(super) async fn shims(&self) -> Result<BTreeMap<String, ShimRecord>, Error> {
        let page = self.client.range(oarlock_client::prefix(self.place.shims())).all().await?;
        let shim = |record: KeyValue| {
            let value = serde_json::from_slice(&record.value).ok()?;
            Some((String::from_utf8_lossy(&record.key).into_owned(), value))
        };
        Ok(page.records.into_iter().filter_map(shim).collect())
    }
}
