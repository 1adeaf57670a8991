//! Watches: streams of changes in order, without gaps or repetitions, even after reconnections.
//!
//! ```no_run
//! use futures::StreamExt;
//! use oarlock_client::{Client, WatchItem, prefix};
//!
//! # async fn example(client: Client) -> oarlock_client::Result<()> {
//! let page = client.range(prefix("/services/")).await?;
//! let mut watch = client.watch(prefix("/services/")).from(page.revision + 1).resync().start();
//! while let Some(item) = watch.next().await {
//!     if let WatchItem::Events(events) = item? {
//!         events.iter().for_each(|event| println!("{:?} {:?}", event.record.key, event.cause));
//!     }
//! }
//! # Ok(())
//! # }
//! ```

use crate::client::Client;
use crate::credentials::LoginToken;
use crate::endpoints::{ClusterEpoch, EndpointConnection, StreamBackoff};
use crate::error::{Error, Result};
use crate::rpc;
use crate::types::{KeyRange, KeyValue};
use futures::Stream;
use oarlock_proto::v1::{self, watch_client::WatchClient, watch_frame::Kind};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// Capacity of the queue to a slow consumer. When the queue is full, the server waits, too.
const WAITING_MAX: usize = 128;

/// Item that a watch delivers.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchItem {
    /// The watch has begun. Events follow from this revision on. Also delivered after every reconnection.
    Created {
        /// First revision that will be delivered.
        next_revision: u64,
    },
    /// Changes: whole revisions, in order.
    Events(Vec<WatchEvent>),
    /// All events up to this revision were delivered.
    Progress {
        /// The revision.
        revision: u64,
    },
    /// The requested history is compacted, so the watch delivers the current records instead, page by page. Events
    /// follow after the last page. If no page contains a key that the consumer knew, the key was deleted. If a page has
    /// another revision than the previous one, the pages start from the beginning, because the connection broke in
    /// between.
    Resync {
        /// Revision of the records.
        revision: u64,
        /// A page of records.
        records: Vec<KeyValue>,
        /// True if this is the last page.
        last: bool,
    },
}

impl WatchItem {
    /// Converts a frame of a watch of keys.
    fn of(kind: Kind) -> Option<Self> {
        Some(match kind {
            Kind::Created(created) => Self::Created { next_revision: created.next_revision },
            Kind::Events(events) => Self::Events(events.events.into_iter().map(Into::into).collect()),
            Kind::Progress(progress) => Self::Progress { revision: progress.through_revision },
            Kind::Resync(page) => {
                let records = page.records.into_iter().map(Into::into).collect();
                Self::Resync { revision: page.revision, records, last: page.last }
            }
            Kind::Cancelled(_) => return None,
        })
    }
}

/// Change of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct WatchEvent {
    /// The record after the change. For a delete: the key and the revision of the delete.
    pub record: KeyValue,
    /// True if the key was removed.
    pub deleted: bool,
    /// The record before the change, if it was requested and is not compacted.
    pub previous: Option<KeyValue>,
    /// The reason for the change.
    pub cause: v1::watch_event::Cause,
    /// The session that made the change, or whose end caused it; 0 for none.
    pub session: u64,
    /// User who requested the change. `None` for changes by the server itself, for changes that were made while
    /// authentication was off, and for changes from before the cluster's release level 2.
    pub user: Option<String>,
    /// User of the session whose end has caused the change, if there is one. `None` in the same cases as `user`.
    pub session_owner: Option<String>,
}

impl WatchEvent {
    /// Returns whether the change created the key.
    pub fn is_create(&self) -> bool {
        !self.deleted && self.record.create_revision == self.record.mod_revision
    }
}

impl From<v1::WatchEvent> for WatchEvent {
    fn from(wire: v1::WatchEvent) -> Self {
        let known = |name: String| Some(name).filter(|name| !name.is_empty());
        Self {
            deleted: wire.kind() == v1::watch_event::Kind::Delete,
            cause: wire.cause(),
            session: wire.session,
            user: known(wire.user),
            session_owner: known(wire.session_owner),
            record: wire.record.unwrap_or_default().into(),
            previous: wire.previous.map(Into::into),
        }
    }
}

/// Builder of a watch.
#[must_use = "nothing happens until `start` is called"]
pub struct WatchBuilder {
    client: Client,
    create: v1::WatchCreate,
    progress_interval: Option<Duration>,
    /// Epoch to which the start revision belongs.
    pub(crate) epoch: ClusterEpoch,
}

impl Client {
    /// Watches a key or a range: `client.watch(prefix("/services/")).start()`.
    pub fn watch(&self, range: impl Into<KeyRange>) -> WatchBuilder {
        let create = v1::WatchCreate { watch_id: 1, range: Some(range.into().0), ..Default::default() };
        WatchBuilder {
            client: self.clone(),
            create,
            progress_interval: None,
            epoch: self.inner.endpoints.epoch(),
        }
    }
}

impl WatchBuilder {
    /// Delivers changes from this revision on. Without it: from the next change on.
    pub fn from(mut self, revision: u64) -> Self {
        self.create.start_revision = revision;
        self
    }

    /// Delivers the previous records, too.
    pub fn previous(mut self) -> Self {
        self.create.want_previous = true;
        self
    }

    /// Leaves out puts.
    pub fn deletes_only(mut self) -> Self {
        self.create.no_put = true;
        self
    }

    /// Leaves out deletes.
    pub fn puts_only(mut self) -> Self {
        self.create.no_delete = true;
        self
    }

    /// Reports the watch's progress from time to time while nothing changes.
    pub fn progress(mut self) -> Self {
        self.create.want_progress = true;
        self
    }

    /// Requests the watch's progress at this interval, and delivers the responses as [`WatchItem::Progress`]. They
    /// contain the revision that the member that serves the watch has reached. Compare it with a linearizable read to
    /// find out whether that member lags behind the cluster.
    pub fn progress_every(mut self, interval: Duration) -> Self {
        self.progress_interval = Some(interval);
        self
    }

    /// Delivers the current records and continues when the requested history is compacted, instead of ending
    /// with an error.
    pub fn resync(mut self) -> Self {
        self.create.resync = true;
        self
    }

    /// Starts the watch. The stream ends only with a permanent error, for example if the start is compacted and
    /// [`resync`](Self::resync) was not set.
    pub fn start(self) -> Watch {
        let Self { client, create, progress_interval: ask_every, epoch } = self;
        Watch { following: WatchHandle::begin(client, create, epoch, ask_every, WatchItem::of) }
    }
}

/// Running watch: a stream of [`WatchItem`]s. Dropping it ends the watch.
pub struct Watch {
    following: WatchHandle<WatchItem>,
}

impl Stream for Watch {
    type Item = Result<WatchItem>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.following.items.poll_recv(context)
    }
}

/// Task and queue of a running watch, of keys or of locks. Dropping it ends the watch.
pub(crate) struct WatchHandle<T> {
    items: mpsc::Receiver<Result<T>>,
    task: tokio::task::JoinHandle<()>,
}

impl<T: Send + 'static> WatchHandle<T> {
    /// Starts the task. `convert` turns a frame into an item, or into `None` if nothing must be delivered.
    pub(crate) fn begin(
        client: Client,
        create: v1::WatchCreate,
        epoch: ClusterEpoch,
        ask_every: Option<Duration>,
        convert: fn(Kind) -> Option<T>,
    ) -> Self {
        let (items, receiver) = mpsc::channel(WAITING_MAX);
        let token = LoginToken::default();
        let backoff = StreamBackoff::default();
        let follower = WatchTask { client, create, epoch, ask_every, items, convert, token, backoff };
        Self { items: receiver, task: tokio::spawn(follower.run()) }
    }

    /// Returns the next item; `None` after a permanent error.
    pub(crate) async fn next(&mut self) -> Option<Result<T>> {
        self.items.recv().await
    }
}

impl<T> Drop for WatchHandle<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Task of a watch. It uses one stream after another.
struct WatchTask<T> {
    client: Client,
    /// Request for the next stream. Its start advances with the delivered events.
    create: v1::WatchCreate,
    /// Epoch to which that start belongs.
    epoch: ClusterEpoch,
    /// Interval between requests for progress.
    ask_every: Option<Duration>,
    items: mpsc::Sender<Result<T>>,
    convert: fn(Kind) -> Option<T>,
    /// Token with which the latest stream was opened.
    token: LoginToken,
    backoff: StreamBackoff,
}

impl<T: Send + 'static> WatchTask<T> {
    async fn run(mut self) {
        loop {
            let error = match self.follow().await {
                Ok(()) => return, // the consumer has dropped the watch
                Err(error) => self.client.renew_after(error, &self.token).await,
            };
            if !error.is_passing() {
                let _ = self.items.send(Err(error)).await;
                return;
            }
            self.backoff.wait().await;
        }
    }

    /// Processes one stream until it breaks (an error) or the consumer drops the watch (`Ok`).
    async fn follow(&mut self) -> Result<()> {
        let client = self.client.clone();
        let connection = client.connection_for_stream().await?;
        let epoch = connection.channel.epoch;
        if epoch.origins != self.epoch.origins && self.create.start_revision != 0 {
            self.resync_in_new_cluster().await?;
        }
        self.epoch = epoch;
        client.run_stream(&connection, self.follow_on(connection.clone())).await
    }

    /// Does what a member does if the start is compacted. The new cluster cannot: it may have the same revisions, with
    /// other changes.
    async fn resync_in_new_cluster(&mut self) -> Result<()> {
        if !self.create.resync {
            return Err(Error::from_wire(v1::Error {
                code: v1::ErrorCode::Compacted.into(),
                certainty: v1::Certainty::Rejected.into(),
                message: "the cluster was recovered or replaced, so the watch's history is gone; read the keys again".into(),
                ..v1::Error::default()
            }));
        }

        let request = v1::RangeRequest { range: self.create.range.clone(), ..v1::RangeRequest::default() };
        let pages =
            self.client.call(true, |connection| rpc::range_pages(connection, request.clone())).await?;
        let revision = pages.first().and_then(|page| page.header).unwrap_or_default().revision;
        let count = pages.len();
        for (number, page) in (1..).zip(pages) {
            let frame =
                v1::watch_frame::ResyncFrame { revision, records: page.records, last: number == count };
            if let Some(item) = self.item(Kind::Resync(frame))? {
                // If the consumer has dropped the watch, this task is aborted.
                let _ = self.items.send(Ok(item)).await;
            }
        }
        Ok(())
    }

    async fn follow_on(&mut self, connection: EndpointConnection) -> Result<()> {
        let (requests, outgoing) = mpsc::channel(1);
        let create = v1::watch_request::Request::Create(self.create.clone());
        let broken = || Error::Unknown { message: "the watch's stream ended".into() };
        requests.send(v1::WatchRequest { request: Some(create) }).await.map_err(|_| broken())?;
        self.token = self.client.login_token();
        let mut service = WatchClient::new(connection.channel.clone())
            .max_decoding_message_size(crate::endpoints::MESSAGE_BYTES_MAX);
        let opened = service.watch(self.token.authorize(ReceiverStream::new(outgoing)));
        let mut incoming: Streaming<v1::WatchResponse> = self.client.open_stream(connection, opened).await?;
        loop {
            let response = tokio::select! {
                response = incoming.message() => response.map_err(|status| Error::from_status(&status))?,
                () = pause(self.ask_every) => {
                    let ask = v1::watch_request::Request::Progress(v1::WatchProgress {});
                    // If the queue is full, an earlier request is still on its way, which is sufficient.
                    let _ = requests.try_send(v1::WatchRequest { request: Some(ask) });
                    continue;
                }
            };
            let response = response.ok_or_else(broken)?;
            if let Some(refused) = response.refused {
                return Err(Error::from_wire(refused));
            }
            let kind = response.frame.and_then(|frame| frame.kind);
            let Some(item) = kind.map(|kind| self.item(kind)).transpose()?.flatten() else { continue };
            if self.items.send(Ok(item)).await.is_err() {
                return Ok(());
            }
        }
    }

    /// Converts a frame, and moves the start of a resumed watch behind the delivered events. The start moves by whole
    /// revisions, so that a resumed watch neither skips nor repeats a change.
    fn item(&mut self, kind: Kind) -> Result<Option<T>> {
        match &kind {
            Kind::Created(created) => {
                // A requested start does not change before something was delivered, because before a resync,
                // `next_revision` is beyond the pages that are still to come.
                if self.create.start_revision == 0 {
                    self.create.start_revision = created.next_revision;
                }
            }
            Kind::Events(events) => self.create.start_revision = events.through_revision + 1,
            Kind::Progress(progress) => {
                self.create.start_revision = self.create.start_revision.max(progress.through_revision + 1);
            }
            Kind::Resync(page) if page.last => self.create.start_revision = page.revision + 1,
            Kind::Resync(_) => {}
            Kind::Cancelled(cancelled) => {
                return Err(Error::from_wire(cancelled.error.clone().unwrap_or_default()));
            }
        }
        self.backoff.reset();
        Ok((self.convert)(kind))
    }
}

/// Completes after the interval. Without an interval, never completes.
async fn pause(interval: Option<Duration>) {
    match interval {
        Some(interval) => tokio::time::sleep(interval).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use v1::watch_frame::{Created, Events, Progress, ResyncFrame};

    /// Returns the revision from which a watch with this start would resume after these frames.
    fn resumes_from(start: u64, frames: Vec<Kind>) -> u64 {
        let client = Client::builder().connect_lazy(["x:1"]).expect("a URL");
        let create = v1::WatchCreate { start_revision: start, ..Default::default() };
        let (items, convert) = (mpsc::channel(1).0, WatchItem::of);
        let mut follower = WatchTask {
            client,
            create,
            epoch: ClusterEpoch::default(),
            ask_every: None,
            items,
            convert,
            token: LoginToken::default(),
            backoff: StreamBackoff::default(),
        };
        for frame in frames {
            follower.item(frame).expect("not an end");
        }
        follower.create.start_revision
    }

    #[test]
    fn a_watch_resumes_behind_what_was_delivered() {
        let created = |next_revision| Kind::Created(Created { next_revision });
        let events = |through_revision| Kind::Events(Events { through_revision, ..Events::default() });
        let progress = |through_revision| Kind::Progress(Progress { through_revision });
        assert_eq!(resumes_from(0, vec![created(5)]), 5);
        assert_eq!(resumes_from(9, vec![created(9)]), 9, "a start in the future");
        assert_eq!(resumes_from(3, vec![created(3), events(6)]), 7);
        assert_eq!(resumes_from(3, vec![created(3), events(6), progress(8)]), 9);
    }

    #[test]
    fn an_interrupted_resync_begins_anew() {
        let page = |last| Kind::Resync(ResyncFrame { revision: 20, records: Vec::new(), last });
        let created = Kind::Created(Created { next_revision: 21 });
        assert_eq!(resumes_from(3, vec![created.clone(), page(false)]), 3);
        assert_eq!(resumes_from(3, vec![created, page(false), page(true)]), 21);
    }
}
