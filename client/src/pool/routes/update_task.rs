//! Task that keeps the routes up to date.

use super::{RouteCache, table_file};
use crate::client::Client;
use crate::credentials::LoginToken;
use crate::endpoints::{EndpointConnection, MESSAGE_BYTES_MAX, StreamBackoff};
use crate::error::{Error, Result};
use bytes::Bytes;
use oarlock_proto::v1::{self, pools_client::PoolsClient};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tonic::Streaming;

/// Minimum time between two writes of the file.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time without a message, after which the stream is replaced. Servers send messages more often than this, even
/// if nothing changes.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// First response of the cluster, for callers that wait for it.
pub(super) struct FirstTable {
    received: oneshot::Receiver<Result<()>>,
    deadline: Duration,
}

impl FirstTable {
    /// Waits for the response, for at most the client's deadline.
    pub(super) async fn wait(self) -> Result<()> {
        let late = || Error::NotProposed {
            code: v1::ErrorCode::Unavailable,
            message: format!("no routing table within {:?}; is the cluster there?", self.deadline),
        };
        match tokio::time::timeout(self.deadline, self.received).await {
            Ok(Ok(first)) => first,
            Ok(Err(_)) | Err(_) => Err(late()),
        }
    }
}

/// Starts the task.
pub(super) fn begin(
    client: Client,
    pool: Bytes,
    file: Option<PathBuf>,
    cache: Arc<RouteCache>,
) -> (AbortHandle, FirstTable) {
    let (first, received) = oneshot::channel();
    let deadline = client.inner.options.deadline;
    let file = file.map(|path| RouteFile { path, written: cache.read().version, due: None });
    // If the file contains a table, no caller waits for the first response.
    let is_known = cache.read().version > 0;
    let (first, token) = ((!is_known).then_some(first), LoginToken::default());
    let origins = client.inner.endpoints.epoch().origins;
    let backoff = StreamBackoff::default();
    let task = RouteUpdateTask { client, pool, cache, file, first, token, origins, backoff };
    (tokio::spawn(task.run()).abort_handle(), FirstTable { received, deadline })
}

struct RouteUpdateTask {
    client: Client,
    pool: Bytes,
    cache: Arc<RouteCache>,
    file: Option<RouteFile>,
    first: Option<oneshot::Sender<Result<()>>>,
    /// Token with which the latest stream was opened.
    token: LoginToken,
    /// Number of the client's recoveries and replacements when the table was read.
    origins: u32,
    backoff: StreamBackoff,
}

/// File that stores the routes, and the version that it contains.
struct RouteFile {
    path: PathBuf,
    /// Version of the table in the file.
    written: u64,
    due: Option<Instant>,
}

impl RouteUpdateTask {
    async fn run(mut self) {
        loop {
            let Err(error) = self.follow().await;
            let error = self.client.renew_after(error, &self.token).await;
            if let Some(first) = self.first.take_if(|_| !error.is_passing()) {
                // Callers that wait for the first table get the error, and the task ends.
                let _ = first.send(Err(error));
                return;
            }
            // A pool that does not exist may be created (again).
            self.backoff.wait().await;
        }
    }

    /// Processes one stream until it breaks.
    async fn follow(&mut self) -> std::result::Result<std::convert::Infallible, Error> {
        let client = self.client.clone();
        let connection = client.connection_for_stream().await?;
        client.run_stream(&connection, self.follow_on(connection.clone())).await
    }

    async fn follow_on(
        &mut self,
        connection: EndpointConnection,
    ) -> std::result::Result<std::convert::Infallible, Error> {
        // The table's version means nothing in another cluster.
        let origins = connection.channel.epoch.origins;
        let after = if origins == self.origins { self.cache.read().version } else { 0 };
        self.token = self.client.login_token();
        let request =
            self.token.authorize(v1::RouteRequest { pool: self.pool.clone(), after, options: None });
        let mut service =
            PoolsClient::new(connection.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut incoming = self.client.open_stream(connection, service.route(request)).await?;
        loop {
            let response = self.next(&mut incoming).await?;
            self.origins = origins;
            self.backoff.reset();
            if self.cache.take(response)
                && let Some(file) = &mut self.file
            {
                file.due.get_or_insert(Instant::now() + WRITE_INTERVAL);
            }
            if let Some(first) = self.first.take() {
                let _ = first.send(Ok(()));
            }
        }
    }

    /// Waits for the next response, and writes the file if that is due.
    async fn next(&mut self, incoming: &mut Streaming<v1::RouteResponse>) -> Result<v1::RouteResponse> {
        let silent = tokio::time::sleep(SILENCE_MAX);
        tokio::pin!(silent);
        loop {
            let due = self.file.as_ref().and_then(|file| file.due);
            tokio::select! {
                message = incoming.message() => {
                    let ended = || Error::Unknown { message: "the stream of routes ended".into() };
                    return message.map_err(|status| Error::from_status(&status))?.ok_or_else(ended);
                }
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    self.write_file().await;
                }
                () = &mut silent => {
                    let message = format!("nothing was heard of the routes for {SILENCE_MAX:?}");
                    return Err(Error::Unknown { message });
                }
            }
        }
    }

    async fn write_file(&mut self) {
        let Some(file) = &mut self.file else { return };
        file.due = None;
        let table = self.cache.read().clone();
        if table.version == file.written {
            return;
        }
        file.written = table.version;
        let path = file.path.clone();
        // A failed write is repeated later; routing does not depend on the file.
        let written = tokio::task::spawn_blocking(move || table_file::write(&path, &table)).await;
        if !matches!(written, Ok(Ok(()))) {
            file.written = 0;
            file.due = Some(Instant::now() + WRITE_INTERVAL);
        }
    }
}
