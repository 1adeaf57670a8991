//! The `Archive` service: streams this member's committed log to an archiver.
//!
//! The stream asks the member for new entries a few times a second. So writes pay nothing for it, and batches are
//! large.

use super::convert::invalid;
use super::door::NativeDoor;
use super::errors::{self, status};
use crate::auth::AdminAction;
use crate::port::snapshots::Messages;
use oarlock_base::wall_clock::now_ms;
use oarlock_findings::ArchiveFacts;
use oarlock_node::core::log_feed::{LogExcerpt, LogRead, LogReadError};
use oarlock_node::core::request::{Consistency, MemberRequest, Refusal};
use oarlock_proto::v1::{self, archive_server::Archive};
use oarlock_types::auth::{AuthQuery, Duty};
use oarlock_types::{Caller, Query};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc};
use tonic::{Request, Response, Status};

/// Number of streams that a member feeds at the same time.
const STREAMS_MAX: usize = 8;
/// Time between two reads of a stream that has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time that a quorum has to confirm that this member is up to date, in milliseconds.
const CONFIRM_TIMEOUT_MS: u32 = 1_000;
/// Time after which a client that reads nothing loses its stream.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// Least time for which the member keeps entries that it has sent: the client may die before they are on its disk.
const KEEP_SENT: Duration = Duration::from_secs(15);
/// Size limit of an archive's name, in bytes.
const NAME_BYTES_MAX: usize = 512;

/// Implements the `Archive` service.
pub struct ArchiveService {
    door: Arc<NativeDoor>,
    streams: Arc<Semaphore>,
}

impl ArchiveService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door, streams: Arc::new(Semaphore::new(STREAMS_MAX)) }
    }
}

#[tonic::async_trait]
impl Archive for ArchiveService {
    type FollowLogStream = Messages<v1::LogBatch>;

    async fn follow_log(
        &self,
        request: Request<v1::FollowLogRequest>,
    ) -> Result<Response<Self::FollowLogStream>, Status> {
        let door = self.door.admit(request.metadata())?;
        door.check(AdminAction::FollowLog).await.map_err(status)?;
        let busy = |_| status(door.error(&Refusal::Busy { queue: "the list of archivers" }));
        let permit = self.streams.clone().try_acquire_owned().map_err(busy)?;
        let (sender, receiver) = mpsc::channel(1);
        let mut stream =
            LogStream::begin(door, request.get_ref().next_index, sender).await.map_err(status)?;
        tokio::spawn(async move {
            if let Err(error) = stream.run().await {
                // A client that is gone or reads nothing does not get the error.
                let _ = stream.sender.send_timeout(Err(status(error)), SEND_TIMEOUT).await;
            }
            drop(permit);
        });
        Ok(Response::new(Messages::new(receiver)))
    }

    async fn report_archive(
        &self,
        request: Request<v1::ReportArchiveRequest>,
    ) -> Result<Response<v1::ReportArchiveResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let is_permitted = read(Query::Auth(AuthQuery::HasDuty(Duty::Backup)), Consistency::Serializable);
        door.ask(is_permitted).await.map_err(status)?;
        let v1::ReportArchiveRequest { name, time_ms, age_ms, file_every_ms, stopped } = request.into_inner();
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(
                door.refuse(invalid(format!("the name of an archive has 1 to {NAME_BYTES_MAX} bytes")))
            );
        }
        if let Some(doctor) = door.doctor() {
            let report =
                ArchiveFacts { name, reported_ms: time_ms, age_ms, file_every_ms, is_stopped: stopped };
            doctor.note_archive(report);
        }
        Ok(Response::new(v1::ReportArchiveResponse {}))
    }
}

/// The stream to one client.
struct LogStream {
    door: Arc<NativeDoor>,
    sender: mpsc::Sender<Result<v1::LogBatch, Status>>,
    /// The next read.
    read: LogRead,
    /// The entry before the first one, until the first batch is sent.
    previous: Option<v1::LogRecord>,
    /// The next value of `read.keep_after`, and the time when its entry was sent.
    sent: (u64, Instant),
}

impl LogStream {
    async fn begin(
        door: Arc<NativeDoor>,
        next_index: u64,
        sender: mpsc::Sender<Result<v1::LogBatch, Status>>,
    ) -> Result<Self, v1::Error> {
        let before = next_index.saturating_sub(1);
        // The entry before stays, too: an archiver that is refused compares it again at its next attempt.
        let excerpt =
            read_log(&door, LogRead { first: before, keep_after: before.saturating_sub(1) }).await?;
        let first = if next_index == 0 { excerpt.first } else { next_index };
        let previous = batch(excerpt).entries.into_iter().next();
        let read = LogRead { first, keep_after: first.saturating_sub(2) };
        Ok(Self { door, sender, read, previous, sent: (first - 1, Instant::now()) })
    }

    /// Sends batches until the client is gone, or the member has lost the next entry.
    async fn run(&mut self) -> Result<(), v1::Error> {
        loop {
            // The caller may have lost its role since the stream began.
            self.door
                .ask(read(Query::Auth(AuthQuery::HasDuty(Duty::Backup)), Consistency::Serializable))
                .await?;
            let confirmed_ms = self.confirm().await;
            let next_check = Instant::now() + POLL_INTERVAL;
            loop {
                let mut batch = batch(read_log(&self.door, self.read).await?);
                self.advance(batch.entries.len() as u64);
                let has_caught_up = batch.state.as_ref().is_some_and(|state| state.index < self.read.first);
                batch.complete_at_ms = if has_caught_up { confirmed_ms } else { 0 };
                batch.previous = self.previous.take();
                let is_last = batch.oldest_index != 0;
                if self.sender.send_timeout(Ok(batch), SEND_TIMEOUT).await.is_err() || is_last {
                    return Ok(());
                }
                if has_caught_up || Instant::now() >= next_check {
                    break;
                }
            }
            tokio::time::sleep_until(next_check.into()).await;
        }
    }

    /// Waits until this member has applied all that the cluster has acknowledged. Returns the time at which the wait
    /// began, in milliseconds since 1970, or 0 if no quorum answered.
    async fn confirm(&self) -> u64 {
        let begun_ms = now_ms();
        let confirmed =
            self.door.handle().call_as(&Caller::Server, read(Query::Members, Consistency::Linearizable));
        confirmed.await.map_or(0, |_| begun_ms)
    }

    fn advance(&mut self, entries: u64) {
        self.read.first += entries;
        if self.sent.1.elapsed() >= KEEP_SENT {
            self.read.keep_after = self.sent.0;
            self.sent = (self.read.first - 1, Instant::now());
        }
    }
}

fn read(query: Query, consistency: Consistency) -> MemberRequest {
    MemberRequest::Read { query, consistency, timeout_ms: CONFIRM_TIMEOUT_MS }
}

async fn read_log(door: &NativeDoor, read: LogRead) -> Result<LogExcerpt, v1::Error> {
    door.handle().read_log(read).await.map_err(|error| match error {
        LogReadError::Stopping => door.error(&Refusal::ShuttingDown),
        LogReadError::Unavailable(_) => v1::Error {
            code: v1::ErrorCode::Unavailable.into(),
            certainty: v1::Certainty::NotProposed.into(),
            message: error.to_string(),
            ..v1::Error::default()
        },
        LogReadError::Storage(_) => errors::internal(error.to_string()),
    })
}

fn batch(excerpt: LogExcerpt) -> v1::LogBatch {
    let LogExcerpt { first, entries, oldest, cluster_id, applied, revision, stamp_ms, digest, cuts } =
        excerpt;
    let ended = cuts.into_iter().map(|cut| v1::EndedTimeline {
        cluster_id: cut.cluster_id,
        index: cut.index,
        revision: cut.revision,
        stamp_ms: cut.stamp_ms,
    });
    let (digest, ended) = (digest.to_be_bytes().to_vec().into(), ended.collect());
    let entries = entries.into_iter().map(|entry| v1::LogRecord {
        term: entry.term,
        kind: entry.kind,
        data: entry.data,
    });
    v1::LogBatch {
        first_index: first,
        entries: entries.collect(),
        state: Some(v1::AppliedState { cluster_id, index: applied, revision, stamp_ms, digest, ended }),
        oldest_index: if first < oldest { oldest } else { 0 },
        ..v1::LogBatch::default()
    }
}
