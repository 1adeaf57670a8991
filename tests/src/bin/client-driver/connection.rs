//! The driver's client, and its current session.

use crate::protocol::{CallFailure, CallOutcome, DriverCall, boot_time_ns, print_line};
use futures::StreamExt;
use oarlock_client::{Client, Credentials, Error, Session, Tls};
use serde_json::json;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

/// Pause before another attempt to open a session.
const PAUSE: Duration = Duration::from_millis(50);
/// Default timeout of sessions.
const TIMEOUT: Duration = Duration::from_secs(10);

pub struct DriverConnection {
    pub client: Client,
    pub session_timeout: Duration,
    session: Mutex<Option<Session>>,
    is_closed: watch::Sender<bool>,
}

impl DriverConnection {
    /// Creates the client, without waiting for the network.
    pub fn new(call: &DriverCall) -> CallOutcome<Self> {
        let mut builder = Client::builder().discover(call.flag("discover"));
        if let Some(timeout) = call.seconds("timeout")? {
            builder = builder.deadline(timeout);
        }
        if call.has("cacert") {
            let mut tls = Tls::new().authorities(call.text("cacert")?);
            if call.has("cert") {
                tls = tls.certificate(call.text("cert")?, call.text("cert_key")?);
            }
            builder = builder.tls(tls);
        }
        if call.has("user") {
            builder = builder.credentials(Credentials::password(call.text("user")?, call.text("password")?));
        } else if call.has("token_file") {
            builder = builder.credentials(Credentials::token_file(call.text("token_file")?));
        }
        if call.has("lineage") {
            builder = builder.lineage(call.text("lineage")?);
        }
        let (builder, endpoints) = if call.has("config_file") {
            builder.settings_file(call.text("config_file")?)?
        } else if call.has("endpoints") {
            (builder, call.field("endpoints")?)
        } else {
            builder.settings_from_env()?
        };

        let client = builder.connect_lazy(endpoints)?;
        tokio::spawn(client.cluster_changes().for_each(async |change| {
            let kind = format!("{:?}", change.kind).to_lowercase();
            print_line(json!({ "notice": "cluster_changed", "kind": kind }), boot_time_ns());
        }));
        if call.flag("discover") {
            // Unlike `connect`, `connect_lazy` leaves this to the program.
            let client = client.clone();
            tokio::spawn(async move { client.discover().await });
        }
        Ok(Self {
            client,
            session_timeout: call.seconds("session_timeout")?.unwrap_or(TIMEOUT),
            session: Mutex::default(),
            is_closed: watch::Sender::new(false),
        })
    }

    /// Returns the current session. Opens one if there is none, or if it is lost.
    pub async fn session(&self) -> CallOutcome<Session> {
        let current = async {
            let mut current = self.session.lock().await;
            if let Some(session) = current.as_ref().filter(|session| !session.is_over()) {
                return Ok(session.clone());
            }
            let session = self.client.session().timeout(self.session_timeout).open().await?;
            Ok(current.insert(session).clone())
        };
        tokio::select! {
            biased;
            () = self.closed() => Err(CallFailure::Closed),
            session = current => session,
        }
    }

    /// Returns a session like [`session`](Self::session), but waits until an outage is over.
    pub async fn session_after_outage(&self) -> CallOutcome<Session> {
        loop {
            match self.session().await {
                Err(CallFailure::Library(error)) if error.is_passing() && !self.client.is_stopping() => {
                    tokio::time::sleep(PAUSE).await;
                }
                session => return session,
            }
        }
    }

    /// Returns whether a call has failed because its session is lost. The next call then gets a new session.
    pub async fn discard_lost_session<T>(&self, outcome: &CallOutcome<T>) -> bool {
        let Err(CallFailure::Library(Error::SessionLost { session, .. })) = outcome else { return false };
        let lost = *session;
        self.session.lock().await.take_if(|current| current.id() == lost);
        true
    }

    /// Completes when `close` has begun.
    pub async fn closed(&self) {
        let _ = self.is_closed.subscribe().wait_for(|is_closed| *is_closed).await;
    }

    /// Shuts the client down. Returns whether that has finished within the limit.
    pub async fn shutdown(&self, limit: Option<Duration>) -> bool {
        let outcome = match limit {
            Some(limit) => self.client.shutdown_within(limit).await,
            None => self.client.shutdown().await,
        };
        self.is_closed.send_replace(true);
        outcome.is_ok()
    }

    pub async fn close(&self) -> CallOutcome<()> {
        self.is_closed.send_replace(true);
        let session = self.session.lock().await.take();
        if let Some(session) = session {
            session.close().await?;
        }
        Ok(())
    }
}
