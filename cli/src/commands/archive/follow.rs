//! Follows the log of one member after another, and passes it to the archive's writer.

use super::archiver::{Archiver, FailureLog};
use crate::args::CommonArgs;
use crate::error::CommandError;
use futures::{StreamExt, TryStreamExt};
use oarlock_client::milliseconds::now_ms;
use oarlock_client::wire::AppliedState;
use oarlock_client::{Client, Error};
use oarlock_node::recovery::archive::BatchOutcome;
use oarlock_node::storage::StorageError;
use oarlock_types::{Revision, Timeline};
use std::collections::BTreeMap;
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
/// Time for which a gap waits for members that do not answer, and may have the entries.
const GAP_WAIT: Duration = Duration::from_secs(20);

/// Reason why the archiver leaves a member.
enum MemberFailure {
    /// The member has failed, and may recover.
    Failed(String),
    /// The member no longer has the next entry, and has this state.
    LacksEntry(AppliedState),
    /// The member will not feed this archive until an operator changes something.
    Refused(CommandError),
    /// The member belongs to a cluster with a later timeline that is no failover, so it was restored or recovered.
    Refounded(CommandError),
}

/// Reason why the stream of a member has ended.
enum FollowEnd {
    /// The archive needs another index than the stream has. Ask the same member again.
    Reopen,
    /// Ask the next member.
    Leave(MemberFailure),
    /// A file cannot be written.
    Unwritable(StorageError),
}

impl FollowEnd {
    fn failed(reason: impl Into<String>) -> Self {
        Self::Leave(MemberFailure::Failed(reason.into()))
    }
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
    /// True if a member has fed the archive in this round through all members.
    was_fed: bool,
    /// Time at which a member first lacked the next entry.
    lacking_since: Option<Instant>,
    failures: FailureLog,
    next_file: Instant,
}

/// Checks that some member lets this user follow its log.
pub(super) async fn probe(common: &CommonArgs) -> Result<(), CommandError> {
    let client = common.connect().await?;
    let mut result = client.follow_log(0).await.map(drop);
    for endpoint in client.endpoints() {
        // A member before release 0.3 has no such call, and another member may.
        if result.as_ref().is_err_and(|error| !error.is_passing())
            && client.check_endpoint(&endpoint).await.is_ok()
        {
            result = client_of(common, &endpoint)?.follow_log(0).await.map(drop).or(result);
        }
    }
    result.map_err(explain_refusal)
}

fn client_of(common: &CommonArgs, endpoint: &str) -> Result<Client, CommandError> {
    Ok(common.builder()?.discover(false).without_retries().connect_lazy([endpoint])?)
}

/// Follows the log until no member can ever feed this archive.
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
        was_fed: false,
        lacking_since: None,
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
            let mut refounded = None;
            let mut lacking = Vec::new();
            self.was_fed = false;
            for endpoint in &endpoints {
                match self.follow_member(cluster, endpoint).await {
                    MemberFailure::Failed(_) => {}
                    MemberFailure::LacksEntry(state) => lacking.push(state),
                    MemberFailure::Refused(error) => refusals.push(error),
                    MemberFailure::Refounded(error) => refounded = Some(error),
                }
            }
            if self.was_fed {
                // The answers before that were about another entry. Ask all members again.
                self.lacking_since = None;
            } else if let Some(error) = refounded {
                // The old members are gone for good, so their refusals never come.
                return error;
            } else if refusals.len() == endpoints.len() {
                return refusals.swap_remove(0);
            } else if let Some(newest) = lacking.iter().max_by_key(|state| state.index) {
                let waited = self.lacking_since.get_or_insert_with(Instant::now).elapsed();
                let all_lack_it =
                    lacking.len() == endpoints.len() && has_all_members(cluster, &endpoints).await;
                if all_lack_it || waited >= GAP_WAIT {
                    self.record_gap(newest).await;
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Follows a member until it fails, or no longer belongs to the client's cluster.
    async fn follow_member(&mut self, cluster: &Client, endpoint: &str) -> MemberFailure {
        loop {
            let checked = cluster.check_endpoint(endpoint).await;
            let mut changes = std::pin::pin!(cluster.cluster_changes());
            let end = match checked {
                Err(error) => FollowEnd::failed(error.to_string()),
                // A site that is cut off goes on feeding the archive after a failover.
                Ok(()) => tokio::select! {
                    Err(end) = self.follow_stream(endpoint) => end,
                    _ = changes.next() => FollowEnd::Reopen,
                },
            };
            self.archiver.source.send_replace(None);
            let flushed = self.archiver.with_writer(|writer| writer.flush(now_ms()));
            match flushed.map_or_else(FollowEnd::Unwritable, |()| end) {
                FollowEnd::Reopen => {}
                FollowEnd::Leave(failure) => {
                    self.note_failure(endpoint, &failure);
                    return failure;
                }
                FollowEnd::Unwritable(error) => self.pause_after(&error).await,
            }
        }
    }

    /// Prints each kind of failure once for each member, so that a passing one does not hide a final one.
    fn note_failure(&mut self, endpoint: &str, failure: &MemberFailure) {
        let (kind, reason) = match failure {
            MemberFailure::Failed(reason) => ("failure", reason.clone()),
            MemberFailure::LacksEntry(_) => ("entry", "it no longer has the next entry".to_owned()),
            MemberFailure::Refused(error) | MemberFailure::Refounded(error) => ("refusal", error.to_string()),
        };
        let place = if reason.contains(endpoint) { String::new() } else { format!("{endpoint}: ") };
        let message = format!("{place}{reason}; trying the next member");
        self.failures.note(&format!("{kind} at {endpoint}"), message);
    }

    async fn pause_after(&mut self, error: &StorageError) {
        let failure = self.archiver.write_failure(error);
        self.failures.note("disk", format!("{failure}. The archiver tries again every second"));
        sleep(WRITE_RETRY_PAUSE).await;
    }

    async fn follow_stream(&mut self, endpoint: &str) -> Result<std::convert::Infallible, FollowEnd> {
        let client =
            self.client(endpoint).map_err(|error| FollowEnd::Leave(MemberFailure::Refused(error)))?;
        let first_index = self.archiver.with_writer(|writer| writer.next_index());
        let silent = |_| FollowEnd::failed(format!("no news for {} s", SILENCE_MAX.as_secs()));
        // A login may take longer than an answer.
        let opened = timeout(SILENCE_MAX * 2, client.follow_log(first_index)).await.map_err(silent)?;
        let mut batches = std::pin::pin!(opened.map_err(refusal)?);
        let (mut deadline, mut is_announced) = (Instant::now() + SILENCE_MAX, false);
        loop {
            let batch = timeout_at(deadline, batches.try_next()).await.map_err(silent)?;
            let batch = batch.map_err(|error| FollowEnd::failed(error.to_string()))?;
            let batch = batch.ok_or_else(|| FollowEnd::failed("it has ended the stream"))?;
            let (state, index) = (batch.state.clone().unwrap_or_default(), batch.first_index);
            let member_time_ms = batch.complete_at_ms.max(state.stamp_ms);
            let outcome = self.archiver.with_writer(|writer| writer.accept(batch, now_ms()))?;
            if matches!(outcome, BatchOutcome::Advanced | BatchOutcome::Gone) {
                self.archiver.member_time_ms.store(member_time_ms, Relaxed);
            }
            self.was_fed |= matches!(outcome, BatchOutcome::Advanced | BatchOutcome::NewTimeline(_));
            match outcome {
                BatchOutcome::Advanced => {}
                BatchOutcome::Unchanged if Instant::now() < deadline => continue,
                BatchOutcome::Unchanged => return Err(FollowEnd::failed("it is not up to date")),
                BatchOutcome::OutOfStep => return Err(FollowEnd::Reopen),
                BatchOutcome::Gone => return Err(FollowEnd::Leave(MemberFailure::LacksEntry(state))),
                BatchOutcome::NewTimeline(timeline) => {
                    eprintln!("a failover has begun timeline {timeline}; the archive goes on with it");
                    return Err(FollowEnd::Reopen);
                }
                BatchOutcome::Superseded => {
                    return Err(FollowEnd::failed("it is of a timeline that has ended"));
                }
                BatchOutcome::OtherCluster(reason) => return Err(self.other_cluster(&state, &reason)),
            }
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

    /// Records that the archive goes on after the `state` of a member.
    async fn record_gap(&mut self, state: &AppliedState) {
        match self.archiver.with_writer(|writer| writer.record_gap(state, now_ms())) {
            Ok((first, last)) => {
                eprintln!(
                    "gap: no member has entry {first} any more, so the archive lacks the entries {first} to {last}. \
                     It goes on with a new snapshot"
                );
                self.archiver.gaps.fetch_add(1, Relaxed);
                self.lacking_since = None;
            }
            Err(error) => self.pause_after(&error).await,
        }
    }

    fn other_cluster(&self, state: &AppliedState, reason: &str) -> FollowEnd {
        let error = CommandError::Usage(format!(
            "the cluster does not continue the archive in {}: {reason}. A cluster that is new, restored, or \
             recovered with --force-new-cluster needs a directory of its own",
            self.archiver.args.to.display()
        ));
        let timeline = Timeline::of(Revision(state.revision)).get();
        if timeline > self.archiver.with_writer(|writer| writer.timeline()) {
            FollowEnd::Leave(MemberFailure::Refounded(error))
        } else {
            FollowEnd::Leave(MemberFailure::Refused(error))
        }
    }
}

/// Returns true if the cluster confirms that it has no members besides `endpoints`.
async fn has_all_members(cluster: &Client, endpoints: &[String]) -> bool {
    cluster.discover().await.is_ok() && cluster.endpoints().iter().all(|member| endpoints.contains(member))
}

fn refusal(error: Error) -> FollowEnd {
    if error.is_passing() {
        FollowEnd::failed(error.to_string())
    } else {
        FollowEnd::Leave(MemberFailure::Refused(explain_refusal(error)))
    }
}

fn explain_refusal(error: Error) -> CommandError {
    match error {
        Error::Invalid { message } if message.contains("is not offered here") => {
            CommandError::Usage(format!(
                "an archive needs a member of release 0.3 or later ({message}). Upgrade the cluster, and until then use \
             `oarlock snapshot save`"
            ))
        }
        other => other.into(),
    }
}
