//! Client of a cluster, which tasks can clone, and its options.

use crate::credentials::{Credentials, Login};
use crate::endpoints::{ConnectOptions, Endpoints};
use crate::error::Result;
use crate::health::HealthMonitor;
use crate::members_file::MembersFile;
use crate::milliseconds::{TIME_LIMIT_MAX, whole_ms};
use crate::release_level::KnownReleaseLevel;
use crate::shutdown::ClientLifecycle;
use oarlock_proto::v1;
use oarlock_tls::Tls;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum time that a new client waits for the list of members, and for the leader.
const DISCOVERY_TIME: Duration = Duration::from_millis(200);

/// A client of a cluster. Cheap to clone; all clones share connections.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<ClientInner>,
}

#[derive(Clone)]
pub(crate) struct ClientInner {
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) options: ClientBuilder,
    pub(crate) login: Option<Arc<Login>>,
    /// Client that discovers the members and the leader for this one, whose token may not permit that. `None` if this
    /// client does so itself.
    pub(crate) discovery_client: Option<Client>,
    members_file: Option<Arc<MembersFile>>,
    pub(crate) lifecycle: Arc<ClientLifecycle>,
    pub(crate) health: Arc<HealthMonitor>,
    pub(crate) release_level: Arc<KnownReleaseLevel>,
}

/// Options of a new client. Created by [`Client::builder`].
#[derive(Clone, Debug)]
pub struct ClientBuilder {
    /// Time limit for each call, including its retries.
    pub(crate) deadline: Duration,
    pub(crate) is_deadline_default: bool,
    /// True if members hold the calls on purpose, so that a late response is no sign of trouble.
    pub(crate) makes_long_polls: bool,
    pub(crate) connect: ConnectOptions,
    pub(crate) retries: bool,
    pub(crate) hedge_requests: bool,
    pub(crate) remember_writes: Option<Duration>,
    pub(crate) discover: bool,
    pub(crate) prefer_leader: bool,
    pub(crate) site: Option<String>,
    pub(crate) covered_wait: Duration,
    pub(crate) credentials: Option<Credentials>,
    members_file: Option<PathBuf>,
}

impl ClientBuilder {
    /// Sets the time limit for each call, including its retries. Default: 10 s.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline.min(TIME_LIMIT_MAX);
        self.is_deadline_default = false;
        self
    }

    /// Sets the time limit for setting up a connection. Default: 2 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect.timeout = timeout;
        self
    }

    /// Sets the local address of connections. Default: the system's choice.
    pub fn local_address(mut self, address: IpAddr) -> Self {
        self.connect.from = Some(address);
        self
    }

    /// Makes only one attempt for each call, and returns its error. For test harnesses that have to see every
    /// failure.
    pub fn without_retries(mut self) -> Self {
        self.retries = false;
        self
    }

    /// Sets whether a read or write of keys that takes unusually long is also sent to a second member, and whether
    /// calls, sessions and watches leave a member that is slower than others. Writes are hedged only if
    /// [`remember_writes`](Self::remember_writes) is 10 s or more. Default: yes.
    ///
    /// Hedging begins after 20 responses. A call is hedged when it takes longer than 99 of the last 100, and at least
    /// 10 ms; at most one call in 20 is. A member that loses three times in a row is avoided for a minute.
    pub fn hedge_requests(mut self, hedge_requests: bool) -> Self {
        self.hedge_requests = hedge_requests;
        self
    }

    /// Sets how long the servers remember writes that are made without a session, so that the client can
    /// repeat them safely after a lost response. They remember a write at least until its call has ended, and refuse
    /// copies that arrive later. `None` turns this off: that is cheaper, but a lost response
    /// then becomes [`Error::Unknown`](crate::Error::Unknown). Default: one minute.
    pub fn remember_writes(mut self, retention: Option<Duration>) -> Self {
        self.remember_writes = retention;
        self
    }

    /// Sets whether the client asks the cluster for its members, and uses their endpoints, too. It asks at its first
    /// connection, after each failover, and every 30 s while it has calls, sessions or watches. Default: yes.
    pub fn discover(mut self, discover: bool) -> Self {
        self.discover = discover;
        self
    }

    /// Keeps the endpoints of all members in a file. A program that restarts while the endpoints in its settings are
    /// down then finds the others, such as those of a second [site](crate::site). The file counts only for a client
    /// that is given at least one of the same endpoints. Default: none.
    pub fn members_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.members_file = Some(path.into());
        self
    }

    /// Sets whether calls go directly to the leader. Writes are then faster, because no other member forwards
    /// them, but all such clients use the same member. After a change of the leader, the client follows
    /// within seconds of its next call; sessions and watches stay at their member. Default: no.
    pub fn prefer_leader(mut self, prefer_leader: bool) -> Self {
        self.prefer_leader = prefer_leader;
        self
    }

    /// Sets the client's own [site](crate::site). The client uses members of other sites only while those of its own
    /// fail, and tries its own again after a minute. Default: the sites of the endpoints that you pass to
    /// [`connect`](Self::connect).
    pub fn site(mut self, site: impl Into<String>) -> Self {
        self.site = Some(site.into());
        self
    }

    /// Pins the cluster's lineage, which `oarlock status -o json` shows. The client then follows failovers and restores,
    /// but never uses a cluster with other data, even at the same addresses. Default: none.
    pub fn lineage(mut self, lineage: impl Into<String>) -> Self {
        self.connect.lineage = Some(lineage.into());
        self
    }

    /// Sets how long [`Client::cover_before_acting`] waits, which transactions over databases, replicated services and
    /// shims call before they act outside of the cluster. Zero turns it off. Default: 1 s.
    pub fn covered_wait(mut self, wait: Duration) -> Self {
        self.covered_wait = wait;
        self
    }

    /// Sets the credentials, for clusters with authentication. See [`credentials`](crate::credentials).
    /// Default: none.
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = Some(credentials);
        self
    }

    /// Sets the trusted CAs and the client certificate for `https://` endpoints. Endpoints without a scheme then use
    /// `https://`, too. Default: the CAs that the operating system trusts, and no client certificate.
    ///
    /// ```no_run
    /// use oarlock_client::{Client, Tls};
    ///
    /// # async fn example() -> oarlock_client::Result<()> {
    /// let tls = Tls::new().authorities("ca.crt").certificate("app.crt", "app.key");
    /// let client = Client::builder().tls(tls).connect(["https://n1.example:2379"]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn tls(mut self, tls: Tls) -> Self {
        // Set here once: `Tls` shares the files that it has read only between clones with the same settings.
        self.connect.tls = Some(tls.protocols(&["h2"]));
        self
    }

    /// Creates a client that connects with its first call. So a program can start while the cluster is
    /// unreachable, and resolve services from saved tables. The client asks for the other members at its first
    /// connection; [`Client::discover`] does so at once.
    ///
    /// # Errors
    /// [`Error::Invalid`](crate::Error::Invalid) for an invalid URL, token, certificate or members file.
    pub fn connect_lazy<U: Into<String>>(self, endpoints: impl IntoIterator<Item = U>) -> Result<Client> {
        let urls: Vec<String> = endpoints.into_iter().map(Into::into).collect();
        let first = rand::random_range(0..urls.len().max(1));
        let endpoints = Arc::new(Endpoints::new(urls, first, self.connect.clone())?);
        let login = self.credentials.clone().map(Login::new).transpose()?.map(Arc::new);
        let members_file = self.members_file.as_deref().map(MembersFile::open).transpose()?.map(Arc::new);
        let inner = ClientInner {
            endpoints,
            options: self,
            login,
            discovery_client: None,
            members_file,
            lifecycle: Arc::default(),
            health: Arc::default(),
            release_level: Arc::default(),
        };
        let client = Client { inner: Arc::new(inner) };
        if let Some(file) = &client.inner.members_file {
            client.remember_members(file);
        }
        Ok(client)
    }

    /// Connects to the first endpoint that responds.
    ///
    /// # Errors
    /// [`Error::Invalid`](crate::Error::Invalid) for an invalid URL;
    /// [`Error::NotProposed`](crate::Error::NotProposed) if no endpoint answers;
    /// [`Error::Rejected`](crate::Error::Rejected) for a wrong password.
    pub async fn connect<U: Into<String>>(self, endpoints: impl IntoIterator<Item = U>) -> Result<Client> {
        let client = self.connect_lazy(endpoints)?;
        let end = Instant::now() + client.inner.options.deadline / 2;
        client.connect_any(end).await?;
        // This function asks for the members itself, so the check of the credentials must not.
        client.inner.endpoints.is_first_discovery_due();
        client.check_credentials(end).await?;
        if client.inner.options.discover || client.inner.options.prefer_leader {
            // If this takes longer, the member may be silent. The first call finds that out, too.
            let _ = tokio::time::timeout(DISCOVERY_TIME, client.start_member_update()).await;
        }
        Ok(client)
    }
}

impl Client {
    /// Connects with default options: `Client::connect(["http://127.0.0.1:2379"])`.
    ///
    /// # Errors
    /// Same as for [`ClientBuilder::connect`].
    pub async fn connect<U: Into<String>>(endpoints: impl IntoIterator<Item = U>) -> Result<Self> {
        Self::builder().connect(endpoints).await
    }

    /// Returns the default options, which you can change before you connect.
    pub fn builder() -> ClientBuilder {
        ClientBuilder {
            deadline: Duration::from_secs(10),
            is_deadline_default: true,
            makes_long_polls: false,
            connect: ConnectOptions::default(),
            retries: true,
            hedge_requests: true,
            remember_writes: Some(Duration::from_secs(60)),
            discover: true,
            prefer_leader: false,
            site: None,
            covered_wait: Duration::from_secs(1),
            credentials: None,
            members_file: None,
        }
    }

    /// Returns a copy of the client that makes only one attempt for each call; see [`ClientBuilder::without_retries`].
    /// Sessions and watches still reconnect.
    pub fn without_retries(&self) -> Self {
        self.with_options(self.inner.options.clone().without_retries())
    }

    pub(crate) fn with_options(&self, options: ClientBuilder) -> Self {
        Self { inner: Arc::new(ClientInner { options, ..ClientInner::clone(&self.inner) }) }
    }

    /// Returns a copy of the client that sends this token with its calls, in place of its own credentials. Both share
    /// endpoints, connections and TLS settings, so a program can make calls for many users at little cost. The token
    /// determines the user even if the client certificate belongs to another one. For the kinds of tokens, see
    /// [`Credentials::token`].
    ///
    /// ```no_run
    /// # async fn example(client: &oarlock_client::Client, token: &str) -> oarlock_client::Result<()> {
    /// // Refused if the user with this token may not write the key.
    /// client.with_token(token)?.put("/app/key", "value").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`](crate::Error::Invalid) for a text that cannot be a token.
    pub fn with_token(&self, token: impl Into<String>) -> Result<Self> {
        let credentials = Credentials::token(token);
        let login = Some(Arc::new(Login::new(credentials.clone())?));
        let options = self.inner.options.clone().credentials(credentials);
        let discovery_client = self.inner.discovery_client.clone().or_else(|| Some(self.clone()));
        let inner = ClientInner { options, login, discovery_client, ..ClientInner::clone(&self.inner) };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns a copy of the client with another time limit for each call; see [`ClientBuilder::deadline`].
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        self.with_options(self.inner.options.clone().deadline(deadline))
    }

    /// Returns the endpoints that are currently known.
    pub fn endpoints(&self) -> Vec<String> {
        self.inner.endpoints.urls()
    }

    /// Returns the endpoint that calls currently use.
    pub fn endpoint(&self) -> String {
        self.inner.endpoints.current_url()
    }

    /// Tries every endpoint once, and silent ones again, for at most half of a call's time limit. The other half is
    /// left for the first requests.
    async fn connect_any(&self, end: Instant) -> Result<()> {
        let endpoints = &self.inner.endpoints;
        let (mut tries, mut is_late) = (0, false);
        let mut refusal = None;
        loop {
            let begun = Instant::now();
            let timeout = endpoints.connect_timeout(end.saturating_duration_since(begun));
            let Err(error) = endpoints.connection(timeout).await else { return Ok(()) };
            tries += 1;
            let has_timed_out = begun.elapsed() >= timeout;
            is_late |= has_timed_out;

            // Every second attempt may go to a given endpoint.
            let were_all_tried = tries + endpoints.given.len() >= 2 * endpoints.urls().len();
            if were_all_tried && (!is_late || Instant::now() >= end) {
                // The last attempt may have had hardly any time, so an earlier refusal tells more than its timeout.
                return match refusal {
                    Some(refusal) if has_timed_out => Err(refusal),
                    _ => Err(error),
                };
            }
            if !has_timed_out {
                refusal = Some(error);
            }
        }
    }

    /// Returns a new name, by which the servers remember one write that is made without a session.
    pub(crate) fn new_idempotency_key(&self) -> Option<v1::IdempotencyKey> {
        self.inner.options.remember_writes.map(random_idempotency_key)
    }
}

pub(crate) fn random_idempotency_key(retention: Duration) -> v1::IdempotencyKey {
    let key: [u8; 16] = rand::random();
    v1::IdempotencyKey { key: key.to_vec().into(), retain_ms: whole_ms(retention) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refusal_is_reported_although_later_attempts_time_out() {
        use oarlock_wait::NEVER;
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        // The server is silent, except that it answers the second handshake without TLS.
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("https://{}", listener.local_addr().expect("bound"));
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok((mut socket, _)) = listener.accept().await {
                socket.read_u8().await.expect("a handshake begins");
                if open.len() == 1 {
                    socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.expect("sent");
                } else {
                    // Skips the rest of this attempt's time.
                    tokio::time::pause();
                    tokio::time::advance(NEVER * 3 / 2).await;
                    tokio::time::resume();
                }
                open.push(socket);
            }
        });

        let client = Client::builder().connect_timeout(NEVER).connect_lazy([url]).expect("a URL");
        let end = Instant::now() + NEVER * 2;
        let error = client.connect_any(end).await.expect_err("no member").to_string();
        assert!(error.contains("TLS") && !error.contains("Is the server running"), "{error}");
    }

    #[test]
    fn copies_with_other_tokens_share_connections_and_leave_discovery_to_the_first_client() {
        let client = Client::builder().connect_lazy(["a:1"]).expect("a URL");
        let copy = client.with_token("one").and_then(|copy| copy.with_token("two")).expect("tokens");
        for copy in [copy.without_retries(), copy] {
            assert!(Arc::ptr_eq(&copy.inner.endpoints, &client.inner.endpoints));
            assert_eq!(copy.login_token().text().as_deref(), Some("two"));
            let discovers = copy.inner.discovery_client.as_ref().expect("its token may not permit that");
            assert!(Arc::ptr_eq(&discovers.inner, &client.inner));
        }
        assert!(client.with_token("two words").is_err());
    }
}
