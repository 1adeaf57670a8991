//! Connections to a cluster that speaks etcd's API, with logins, retries and failover.

use crate::args::{CommonArgs, EtcdServerArgs};
use crate::error::CommandError;
use crate::text;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::uri::PathAndQuery;
use oarlock_client::secure::Secure;
use oarlock_client::settings_file::with_scheme;
use oarlock_client::{Client, Credentials, Tls};
use oarlock_proto::methods::{RawCodec, UnaryMessage, decode};
use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use thiserror::Error as ThisError;
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

/// Name of the cluster that `--etcd-endpoints` names.
pub(super) const ETCD: &str = "etcd";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two pings, which find a silent member. etcd disconnects a client that pings every five seconds.
const PING_EVERY: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Bytes that a member may send before they are read.
const WINDOW_BYTES: u32 = 8 << 20;

/// A failed call.
#[derive(Debug, ThisError)]
#[error("{cluster}: {message}")]
pub(super) struct ApiCallError {
    cluster: &'static str,
    pub(super) code: Code,
    pub(super) message: String,
    /// The connection has failed, so the error is not the member's.
    pub(super) is_of_connection: bool,
}

pub(super) type CallResult<T> = Result<T, ApiCallError>;

impl ApiCallError {
    /// Returns true if a later attempt may succeed.
    pub(super) fn is_passing(&self) -> bool {
        let has_passing_code =
            matches!(self.code, Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled);
        let is_overloaded = ["too many requests", "context deadline", "context canceled"]
            .iter()
            .any(|text| self.message.contains(text));
        self.is_of_connection
            || has_passing_code
            || is_overloaded
            || self.needs_login()
            || self.is_of_learner()
    }

    /// Returns true if a learner has refused a call that the next endpoint may answer.
    fn is_of_learner(&self) -> bool {
        self.message.contains("not supported for learner")
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.code == Code::OutOfRange && self.message.contains("compacted")
    }

    fn is_denied(&self) -> bool {
        let has_no_user =
            ["user name is empty", "user name not found"].iter().any(|text| self.message.contains(text));
        (self.code == Code::PermissionDenied || has_no_user) && !self.is_of_learner()
    }

    fn needs_login(&self) -> bool {
        ["invalid auth token", "revision of auth store is old", "revision in header is old"]
            .iter()
            .any(|text| self.message.contains(text))
    }
}

impl From<ApiCallError> for CommandError {
    fn from(failure: ApiCallError) -> Self {
        let advice = match (failure.is_denied(), failure.cluster) {
            (false, _) => "",
            (true, ETCD) => ". Name a user with the role root in --etcd-user",
            (true, _) => ". Name a user with the role root in --user; an imported cluster has etcd's users",
        };
        Self::Local(format!("{failure}{advice}"))
    }
}

/// A cluster of etcd or Oarlock. Clones share their connections and their login.
#[derive(Clone)]
pub(super) struct ApiCluster {
    /// Name for messages.
    pub(super) name: &'static str,
    pub(super) urls: Arc<[String]>,
    /// Time limit of one attempt, and time for which a call is retried.
    pub(super) timeout: Duration,
    channels: Arc<[Channel]>,
    /// Number of failovers so far, which chooses the endpoint.
    turn: Arc<AtomicUsize>,
    tls: Tls,
    credentials: Option<Credentials>,
    /// Result of the last login; it has no token if authentication is off.
    login: Arc<Mutex<Option<Option<AsciiMetadataValue>>>>,
}

impl ApiCluster {
    /// Prepares the connections to the etcd that the flags name.
    pub(super) fn etcd(common: &CommonArgs, args: &EtcdServerArgs) -> Result<Self, CommandError> {
        let mut tls = args.etcd_cacert.as_ref().map(|file| Tls::new().authorities(file));
        if let (Some(certificate), Some(key)) = (&args.etcd_cert, &args.etcd_key) {
            tls = Some(tls.unwrap_or_default().certificate(certificate, key));
        }
        let words = text::list(args.etcd_endpoints.as_deref().unwrap_or_default());
        if words.is_empty() {
            return Err(CommandError::Usage("name etcd's members with --etcd-endpoints".into()));
        }

        let urls = Vec::from_iter(words.iter().map(|word| with_scheme(word, tls.is_some())));
        let login = args.etcd_user.as_ref().zip(args.etcd_password_file.as_ref());
        let credentials = login.map(|(user, file)| Credentials::password_file(user, file));
        Self::new(ETCD, &urls, tls, credentials, common.timeout)
    }

    /// Prepares the connections to the cluster that all commands use.
    pub(super) fn oarlock(common: &CommonArgs) -> Result<Self, CommandError> {
        Self::new(
            "Oarlock",
            &common.endpoints,
            common.tls.tls()?,
            common.login.credentials()?,
            common.timeout,
        )
    }

    fn new(
        name: &'static str,
        urls: &[String],
        tls: Option<Tls>,
        credentials: Option<Credentials>,
        timeout: Duration,
    ) -> Result<Self, CommandError> {
        if let Some(tls) = &tls {
            tls.check().map_err(|error| CommandError::Usage(error.to_string()))?;
        }
        let tls = tls.unwrap_or_default();
        let channels = urls.iter().map(|url| channel(url, &tls)).collect::<Result<_, _>>()?;
        Ok(Self {
            name,
            urls: urls.into(),
            timeout,
            channels,
            turn: Arc::default(),
            tls,
            credentials,
            login: Arc::default(),
        })
    }

    /// Prepares new connections to some members, with the same login.
    pub(super) fn at(&self, urls: &[String]) -> Result<Self, CommandError> {
        let channels = urls.iter().map(|url| channel(url, &self.tls)).collect::<Result<_, _>>()?;
        Ok(Self { urls: urls.into(), channels, turn: Arc::default(), ..self.clone() })
    }

    /// Prepares a new connection to one member, without a login. The file has a client certificate and its key.
    pub(super) fn with_certificate(&self, url: &str, file: &Path) -> Result<Self, CommandError> {
        let tls = self.tls.clone().certificate(file, file);
        Self::new(self.name, &[url.to_owned()], Some(tls), None, self.timeout)
    }

    /// Makes a call that may be repeated.
    pub(super) async fn call<M: UnaryMessage>(&self, message: M) -> CallResult<M::Response> {
        let response = self.call_encoded(M::PATH, message.encode_to_vec().into()).await?;
        decode(response).map_err(|status| self.failure(&status))
    }

    /// Makes a single attempt of a call.
    pub(super) async fn call_once<M: UnaryMessage>(&self, message: M) -> CallResult<M::Response> {
        let response = self.attempt(M::PATH, message.encode_to_vec().into()).await?;
        decode(response).map_err(|status| self.failure(&status))
    }

    async fn call_encoded(&self, path: &'static str, message: Bytes) -> CallResult<Bytes> {
        let began = Instant::now();
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self.attempt(path, message.clone()).await {
                Err(failure)
                    if failure.is_passing()
                        && (began.elapsed() < self.timeout || attempts < self.urls.len()) => {}
                result => return result,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn attempt(&self, path: &'static str, message: Bytes) -> BoxFuture<'_, CallResult<Bytes>> {
        let attempt = self.on_connection(message, move |mut grpc, request| {
            async move {
                    Ok(grpc.unary(request, PathAndQuery::from_static(path), RawCodec).await?.into_inner())
                }
                .boxed()
        });
        attempt.boxed()
    }

    /// Opens a stream. With `needs_leader`, it ends when its member is cut off, instead of falling silent.
    pub(super) fn open_stream(
        &self,
        path: &'static str,
        requests: BoxStream<'static, Bytes>,
        needs_leader: bool,
    ) -> BoxFuture<'_, CallResult<Streaming<Bytes>>> {
        let attempt = self.on_connection(RequestStream(requests), move |mut grpc, mut request| {
            if needs_leader {
                request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
            }
            async move {
                Ok(grpc.streaming(request, PathAndQuery::from_static(path), RawCodec).await?.into_inner())
            }
            .boxed()
        });
        attempt.boxed()
    }

    /// Sends a request to the present endpoint. After a failure, the next one gets a new login or another endpoint.
    async fn on_connection<M, T>(
        &self,
        message: M,
        send: impl FnOnce(Grpc<Channel>, Request<M>) -> BoxFuture<'static, Result<T, Status>>,
    ) -> CallResult<T> {
        let turn = self.turn.load(Relaxed);
        let url = &self.urls[turn % self.urls.len()];
        let sending = async {
            let mut request = Request::new(message);
            request
                .metadata_mut()
                .insert(oarlock_proto::ETCD_MOVE_HEADER, AsciiMetadataValue::from_static("true"));
            if let Some(token) = self.token().await? {
                request.metadata_mut().insert("token", token);
            }
            let mut grpc = Grpc::new(self.channels[turn % self.urls.len()].clone())
                .max_decoding_message_size(usize::MAX);
            grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
            send(grpc, request).await
        };
        let mut failure = match tokio::time::timeout(self.timeout, sending).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(status)) => self.failure(&status),
            Err(_) => self.failure(&Status::deadline_exceeded("no answer in time")),
        };

        // The cluster at these addresses may also have been replaced by one with authentication.
        if failure.needs_login() || failure.is_denied() {
            *self.login.lock().expect("no code panics with it") = None;
        } else if failure.is_passing() {
            self.turn.fetch_max(turn + 1, Relaxed);
            failure.message = format!("{url}: {}", failure.message);
        }
        Err(failure)
    }

    async fn token(&self) -> Result<Option<AsciiMetadataValue>, Status> {
        let Some(credentials) = &self.credentials else { return Ok(None) };
        if let Some(token) = self.login.lock().expect("no code panics with it").clone() {
            return Ok(token);
        }

        let failed = |error: oarlock_client::Error| {
            let code = if error.is_passing() { Code::Unavailable } else { Code::PermissionDenied };
            Status::new(code, error.to_string())
        };
        let mut builder = Client::builder().credentials(credentials.clone()).discover(false);
        if self.urls.iter().any(|url| url.starts_with("https://")) {
            builder = builder.tls(self.tls.clone());
        }
        // After a learner's refusal, the next login must begin at another endpoint.
        let mut urls = self.urls.to_vec();
        urls.rotate_left(self.turn.load(Relaxed) % self.urls.len());
        // The login must end before its attempt does, so that its own error is reported.
        let client = builder.connect_lazy(urls).map_err(failed)?.with_deadline(self.timeout * 3 / 4);
        let token = client.token().await.map_err(failed)?.and_then(|token| token.parse().ok());
        *self.login.lock().expect("no code panics with it") = Some(token.clone());
        Ok(token)
    }

    /// Converts a status. For a failed connection, only the last cause says what has happened.
    pub(super) fn failure(&self, status: &Status) -> ApiCallError {
        let cause = std::iter::successors(status.source(), |cause| (*cause).source()).last();
        let mut message = cause.map_or_else(|| status.message().to_owned(), ToString::to_string);
        // A member with TLS that is stopping may end a stream without a status.
        let is_closed = ["close_notify", "missing grpc-status"].iter().any(|text| message.contains(text));
        if is_closed {
            message = "the connection was closed".into();
        }
        let is_of_connection = is_closed || cause.is_some();
        ApiCallError { cluster: self.name, code: status.code(), message, is_of_connection }
    }
}

/// The requests of a stream. With the bare trait object, the compiler cannot prove that a call may move between threads.
struct RequestStream(BoxStream<'static, Bytes>);

impl futures::Stream for RequestStream {
    type Item = Bytes;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Bytes>> {
        self.0.as_mut().poll_next(context)
    }
}

fn channel(url: &str, tls: &Tls) -> Result<Channel, CommandError> {
    let is_secure = url.starts_with("https://");
    let endpoint =
        Endpoint::from_shared(url.to_owned()).ok().take_if(|_| is_secure || url.starts_with("http://"));
    let endpoint = endpoint
        .ok_or_else(|| CommandError::Usage(format!("{url:?} is no address such as https://10.0.0.1:2379")))?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_EVERY)
        .initial_stream_window_size(WINDOW_BYTES)
        // A watch that is not read for a while must not stop the other calls.
        .initial_connection_window_size(4 * WINDOW_BYTES);
    Ok(if is_secure {
        endpoint.connect_with_connector_lazy(Secure::new(tls, None, CONNECT_TIMEOUT))
    } else {
        endpoint.connect_lazy()
    })
}
