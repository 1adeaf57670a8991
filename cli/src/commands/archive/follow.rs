//! Follows the log of one member after another, and passes it to the archive's writer.

use super::archiver::{Archiver, FailureLog};
use crate::args::CommonArgs;
use crate::error::CommandError;
use futures::TryStreamExt;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::{Client, Error};
use oarlock_node::archive::BatchOutcome;
use oarlock_node::storage::StorageError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Time without news after which the archiver leaves a member. Members send news several times a second.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Pause after all members have failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Pause after a file could not be written.
const WRITE_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Time between two questions for the cluster's members.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(30);

/// Reason why the stream of a member has ended.
enum FollowEnd {
    /// The archive needs another index than the stream has. Ask the same member again.
    Reopen,
    /// The member has failed, and may recover.
    Failed(String),
    /// The member will not feed this archive until an operator changes something.
    Refused(CommandError),
    /// A file cannot be written.
    Unwritable(StorageError),
}

impl From<StorageError> for FollowEnd {
    fn from(error: StorageError) -> Self {
        Self::Unwritable(error)
    }
}

struct LogFollower<'a> {
    common: &'a CommonArgs,
    archiver: &'a Archiver,
    /// A client for each member, because the archiver chooses the member itself.
    clients: BTreeMap<String, Client>,
    /// Members that did not have the next entry.
    lack_next_entry: BTreeSet<String>,
    failures: FailureLog,
    next_file: Instant,
}

/// Checks that some member lets this user follow its log.
pub(super) async fn probe(common: &CommonArgs) -> Result<(), CommandError> {
    let client = common.connect().await?;
    let mut result = client.follow_log(0).await.map(drop);
    for endpoint in client.endpoints() {
        // A member of the previous release has no such call, and another member may.
        if result.as_ref().is_err_and(|error| !error.is_passing()) {
            result = client_of(common, &endpoint)?.follow_log(0).await.map(drop).or(result);
        }
    }
    Ok(result?)
}

fn client_of(common: &CommonArgs, endpoint: &str) -> Result<Client, CommandError> {
    Ok(common.builder()?.discover(false).without_retries().connect_lazy([endpoint])?)
}

/// Follows the log until all members refuse.
pub(super) async fn run(common: &CommonArgs, archiver: &Archiver) -> CommandError {
    let cluster =
        match common.builder().and_then(|builder| Ok(builder.connect_lazy(common.endpoints.clone())?)) {
            Ok(cluster) => cluster,
            Err(error) => return error,
        };
    let mut follower = LogFollower {
        common,
        archiver,
        clients: BTreeMap::new(),
        lack_next_entry: BTreeSet::new(),
        failures: FailureLog::default(),
        next_file: Instant::now() + archiver.args.file_every,
    };
    tokio::select! {
        error = follower.follow_any(&cluster) => error,
        never = discover_regularly(&cluster) => match never {},
    }
}

async fn discover_regularly(cluster: &Client) -> std::convert::Infallible {
    loop {
        // Without an answer, the known endpoints are used.
        let has_answer = cluster.discover().await.is_ok();
        sleep(if has_answer { DISCOVERY_INTERVAL } else { SILENCE_MAX }).await;
    }
}

impl LogFollower<'_> {
    async fn follow_any(&mut self, cluster: &Client) -> CommandError {
        loop {
            let endpoints = cluster.endpoints();
            let mut refusals = Vec::new();
            for endpoint in &endpoints {
                refusals.extend(self.follow_member(endpoint).await);
            }
            if refusals.len() == endpoints.len() {
                return refusals.swap_remove(0);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Follows a member until it fails. Returns its refusal, if it has refused.
    async fn follow_member(&mut self, endpoint: &str) -> Option<CommandError> {
        loop {
            let Err(end) = self.follow_stream(endpoint).await;
            self.archiver.source.send_replace(None);
            let flushed = self.archiver.with_writer(|writer| writer.flush(now_ms()));
            match flushed.map_or_else(FollowEnd::Unwritable, |()| end) {
                FollowEnd::Reopen => {}
                FollowEnd::Failed(reason) => {
                    self.failures
                        .note(endpoint, format_args!("{endpoint}: {reason}; trying the next member"));
                    return None;
                }
                FollowEnd::Refused(error) => {
                    self.failures.note(endpoint, format_args!("{endpoint} cannot feed this archive"));
                    return Some(error);
                }
                FollowEnd::Unwritable(error) => {
                    let failure = self.archiver.write_failure(error);
                    self.failures.note("disk", format_args!("{failure}; trying again every second"));
                    sleep(WRITE_RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn follow_stream(&mut self, endpoint: &str) -> Result<std::convert::Infallible, FollowEnd> {
        let client = self.client(endpoint).map_err(FollowEnd::Refused)?;
        let first_index = self.archiver.with_writer(|writer| writer.next_index());
        let silent = |_| FollowEnd::Failed(format!("no news for {} s", SILENCE_MAX.as_secs()));
        // A login may take longer than an answer.
        let opened = timeout(SILENCE_MAX * 2, client.follow_log(first_index)).await.map_err(silent)?;
        let mut batches = std::pin::pin!(opened.map_err(refusal)?);
        let (mut deadline, mut is_announced) = (Instant::now() + SILENCE_MAX, false);
        loop {
            let batch = timeout_at(deadline, batches.try_next()).await.map_err(silent)?;
            let batch = batch.map_err(|error| FollowEnd::Failed(error.to_string()))?;
            let batch = batch.ok_or_else(|| FollowEnd::Failed("it has ended the stream".to_owned()))?;
            let (state, index) = (batch.state.clone().unwrap_or_default(), batch.first_index);
            match self.archiver.with_writer(|writer| writer.accept(batch, now_ms()))? {
                BatchOutcome::Advanced => {}
                BatchOutcome::Unchanged if Instant::now() < deadline => continue,
                BatchOutcome::Unchanged => return Err(FollowEnd::Failed("it is not up to date".to_owned())),
                BatchOutcome::OutOfStep => return Err(FollowEnd::Reopen),
                BatchOutcome::Gone => return Err(self.entry_is_gone(endpoint, index, &state)),
                BatchOutcome::NewTimeline(timeline) => {
                    eprintln!("a failover has begun timeline {timeline}; the archive goes on with it");
                    return Err(FollowEnd::Reopen);
                }
                BatchOutcome::Superseded => {
                    return Err(FollowEnd::Failed("it is of a timeline that has ended".to_owned()));
                }
                BatchOutcome::OtherCluster(reason) => return Err(self.other_cluster(endpoint, &reason)),
            }
            self.lack_next_entry.clear();
            if !std::mem::replace(&mut is_announced, true) {
                self.failures.note(
                    &format!("from {endpoint}"),
                    format_args!("following {endpoint} from entry {index}"),
                );
                self.archiver.source.send_replace(Some(client.clone()));
            }
            if Instant::now() >= self.next_file {
                self.next_file = Instant::now() + self.archiver.args.file_every;
                self.archiver.with_writer(|writer| writer.flush(now_ms()))?;
                self.failures.clear();
            }
            deadline = Instant::now() + SILENCE_MAX;
        }
    }

    fn client(&mut self, endpoint: &str) -> Result<Client, CommandError> {
        if !self.clients.contains_key(endpoint) {
            self.clients.insert(endpoint.to_owned(), client_of(self.common, endpoint)?);
        }
        Ok(self.clients[endpoint].clone())
    }

    /// Records a gap if this member lacks the entry for the second time, because all others were asked in between.
    fn entry_is_gone(
        &mut self,
        endpoint: &str,
        index: u64,
        state: &oarlock_client::wire::AppliedState,
    ) -> FollowEnd {
        if self.lack_next_entry.insert(endpoint.to_owned()) {
            return FollowEnd::Failed(format!("it no longer has entry {index}"));
        }
        match self.archiver.with_writer(|writer| writer.record_gap(state, now_ms())) {
            Ok((first, last)) => {
                eprintln!(
                    "gap: no member has entry {first} any more, so the archive lacks the entries {first} to {last}. \
                     It goes on with a new snapshot"
                );
                self.archiver.gaps.fetch_add(1, Relaxed);
                self.lack_next_entry.clear();
                FollowEnd::Reopen
            }
            Err(error) => error.into(),
        }
    }

    fn other_cluster(&self, endpoint: &str, reason: &str) -> FollowEnd {
        FollowEnd::Refused(CommandError::Usage(format!(
            "{endpoint} does not continue the archive in {}: {reason}. A new or restored cluster needs a directory \
             of its own",
            self.archiver.args.to.display()
        )))
    }
}

fn refusal(error: Error) -> FollowEnd {
    if error.is_passing() { FollowEnd::Failed(error.to_string()) } else { FollowEnd::Refused(error.into()) }
}
