//! Runs a switch from the checks to the seal, and undoes it after an error.

use super::advice::{advise_repeating, command, ways_on, with_advice};
use super::connection::ApiCallError;
use super::follower::{BEGIN_AGAIN, MovePair, check_users, replay_error};
use super::freeze::{self, SwitchAlarm};
use super::members::{self, RunningEtcd};
use super::queries::{LeaseTimes, revision_of};
use super::revocations;
use super::scripts::{ClientRoute, route_clients};
use super::verify;
use super::wal_check::MemberWals;
use super::watch::ChangeFeed;
use crate::args::EtcdSwitchArgs;
use crate::error::CommandError;
use oarlock_proto::etcd::etcdserverpb::AlarmRequest;
use oarlock_proto::unstable::migration::ProgressResponse;
use oarlock_proto::unstable::migration::progress_response::Phase;
use oarlock_state::etcd_move::leases_checksum;
use oarlock_types::Revision;
use oarlock_types::command::Alarm;
use oarlock_types::etcd_move::{EtcdChange, EtcdMoveOp};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tonic::Code;

/// etcd is frozen once catching up with it takes no longer than this.
const CLOSE_ENOUGH: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Number of tries to make the leases equal. A running `follow` may pass on an older list in between.
const SEAL_TRIES: usize = 5;

/// Ends the present attempt in Oarlock's log, and only then disarms the alarms of all ended attempts.
pub(super) async fn end_attempt(pair: &MovePair) -> Result<(), CommandError> {
    let cluster_id = pair.oarlock.header().await?.cluster_id;
    pair.step(&EtcdMoveOp::Cancel).await?;
    let present = pair.oarlock.progress().await?.attempt;

    for number in pair.etcd.alarms().await? {
        if SwitchAlarm(number).attempt_of(cluster_id).is_some_and(|attempt| attempt < present) {
            pair.etcd.thaw(number).await?;
        }
    }
    Ok(())
}

/// State of an attempt to switch, up to the seal.
pub(super) struct SwitchRun<'a> {
    pair: &'a MovePair,
    args: &'a EtcdSwitchArgs,
    pub(super) progress: ProgressResponse,
    feed: ChangeFeed,
    /// A revision that Oarlock has reached.
    pub(super) applied: Revision,
    /// Times to live that this run has read from etcd, without the leases that a later put names. A client may have granted
    /// those anew, with the same id and another time.
    leases: LeaseTimes,
    /// Oarlock's leases, as this run has last set them.
    own_leases: LeaseTimes,
    /// Oarlock may rely on this run's alarm.
    has_sent_seal: bool,
}

impl<'a> SwitchRun<'a> {
    pub(super) fn new(pair: &'a MovePair, args: &'a EtcdSwitchArgs, progress: ProgressResponse) -> Self {
        let applied = Revision(progress.revision);
        let feed = ChangeFeed::after(&pair.etcd, applied);
        Self {
            pair,
            args,
            progress,
            feed,
            applied,
            leases: LeaseTimes::new(),
            own_leases: LeaseTimes::new(),
            has_sent_seal: false,
        }
    }

    /// Does all that is possible while etcd still takes writes.
    pub(super) async fn prepare(&mut self) -> Result<(SwitchAlarm, RunningEtcd), CommandError> {
        let MovePair { etcd, oarlock } = self.pair;
        self.pair.check_source(&self.progress).await?;
        self.pair.unseal_if_users_differ(&self.progress, etcd.users_checksum().await?).await?;
        // This step changes nothing, but needs the role root and free space.
        self.pair.step(&EtcdMoveOp::Replay(Vec::new())).await?;

        // Another cluster may have taken etcd's place already.
        let cluster_id = oarlock.header().await?.cluster_id;
        let is_own = |number: u64| {
            SwitchAlarm(number).attempt_of(cluster_id).is_some() || number == Alarm::FREEZE.node.get()
        };
        let alarms = etcd.own_alarms(is_own).await?;

        // An earlier seal is stale if somebody has disarmed etcd since.
        let is_of_attempt =
            |number: &u64| SwitchAlarm(*number).attempt_of(cluster_id) == Some(self.progress.attempt);
        let is_resumed = alarms.iter().any(is_of_attempt);
        if self.progress.phase() == Phase::Sealed && !is_resumed {
            self.pair.step(&EtcdMoveOp::Cancel).await?;
            self.progress = oarlock.progress().await?;
        }

        eprintln!("catching up with etcd");
        self.catch_up().await?;
        // The run that has frozen etcd has compared the keys, and clients are waiting.
        if !is_resumed {
            self.check_keys().await?;
        }
        self.check_revocations().await?;

        // The first round asks for every lease, which may take long. The second one leaves little for the freeze.
        eprintln!("reading etcd's leases");
        self.copy_leases().await?;
        self.catch_up().await?;
        self.copy_leases().await?;

        let members = members::find_running(etcd, self.progress.etcd_cluster_id).await?;
        if let Some(wals) = self.member_wals(&members) {
            wals.check_readable().await?;
        }
        while self.catch_up().await? > CLOSE_ENOUGH {}
        Ok((SwitchAlarm::draw(cluster_id, self.progress.attempt), members))
    }

    async fn check_revocations(&self) -> Result<(), CommandError> {
        let Some(list) = &self.args.revoked else {
            revocations::warn_unchecked(&self.pair.etcd.urls);
            return Ok(());
        };
        // As a local error, it gets the advice to repeat the switch.
        let checked = revocations::check_refused(&self.pair.oarlock, list).await;
        checked.map_err(|error| CommandError::Local(error.to_string()))
    }

    /// Returns the logs of these members, if the operator has named a command for them.
    pub(super) fn member_wals(&self, members: &RunningEtcd) -> Option<MemberWals<'a>> {
        let command = self.args.etcd_wal.as_deref()?;
        let cluster_id = self.progress.etcd_cluster_id;
        Some(MemberWals { command, cluster_id, urls: members.urls(), voters: members.voters })
    }

    /// Reads the times to live that are not known yet, and passes them on.
    async fn copy_leases(&mut self) -> Result<(), CommandError> {
        self.leases = self.pair.etcd.leases(&self.leases).await?;
        self.leases.retain(|_, ttl_ms| *ttl_ms > 0);
        // Oarlock's list is the later one. If this removes a lease that `follow` has just added, the seal restores it.
        self.pair.replace_leases(&self.pair.oarlock.own_leases().await?, &self.leases).await?;
        self.own_leases = self.leases.clone();
        Ok(())
    }

    /// Replays all writes that etcd has acknowledged so far. Returns the time that it took.
    async fn catch_up(&mut self) -> Result<Duration, CommandError> {
        let target = self.pair.etcd.revision().await?;
        if target < self.applied {
            return Err(CommandError::ConditionFailed(format!(
                "Oarlock is at revision {}, and etcd only at {target}, so one of them was recovered. {BEGIN_AGAIN}",
                self.applied
            )));
        }

        let began = Instant::now();
        let time_limit = self.pair.etcd.timeout;
        let mut advanced = began;
        // A running `follow` may have passed the changes on already, but this run must see which leases they name.
        while self.feed.last() < target {
            match timeout(time_limit, self.feed.next()).await {
                Ok(Ok(changes)) => {
                    for change in &changes {
                        if let EtcdChange::Put(record) = change {
                            self.leases.remove(&record.owner);
                        }
                    }
                    self.pair.replay(&changes, &mut self.applied).await.map_err(replay_error)?;
                    advanced = Instant::now();
                }
                Ok(Err(failure)) => self.resume_feed(failure, advanced.elapsed() < time_limit).await?,
                Err(_) => {
                    return Err(CommandError::Local(format!(
                        "etcd does not send its changes up to revision {target}"
                    )));
                }
            }
        }
        Ok(began.elapsed())
    }

    /// Continues after a failure of the feed. A running `follow` may still have changes that etcd has compacted.
    async fn resume_feed(&mut self, failure: ApiCallError, has_time: bool) -> Result<(), CommandError> {
        sleep(LOOK_EVERY).await;
        let own = self.pair.oarlock.revision().await?;
        let may_pass = failure.is_passing() || failure.is_compacted();
        if own == self.feed.last() && !(may_pass && has_time) {
            return Err(replay_error(failure));
        }

        self.applied = own;
        // After a passing failure, the feed resumes by itself, without a gap.
        if !(failure.is_passing() && has_time) {
            self.leases.clear();
            self.feed = ChangeFeed::after(&self.pair.etcd, own);
        }
        Ok(())
    }

    /// Compares all keys. Equal revisions prove nothing if etcd was restored meanwhile, or its members differ.
    async fn check_keys(&mut self) -> Result<(), CommandError> {
        if let Some(difference) = verify::first_differing_key(self.pair, self.applied).await? {
            return Err(CommandError::ConditionFailed(format!(
                "Oarlock differs from etcd: {difference}. {BEGIN_AGAIN}"
            )));
        }

        // A running `follow` has gone ahead meanwhile.
        self.applied = self.pair.oarlock.revision().await?;
        self.feed = ChangeFeed::after(&self.pair.etcd, self.applied);
        Ok(())
    }

    /// Makes Oarlock equal to the frozen etcd, and lets its state confirm that.
    pub(super) async fn seal(&mut self) -> Result<(), CommandError> {
        self.catch_up().await?;
        let (leases, checksum) = tokio::join!(self.frozen_leases(), self.pair.etcd.users_checksum());
        check_users(&self.progress, checksum?)?;
        let leases = leases?;

        let leases_checksum = leases_checksum(leases.clone());
        let seal =
            EtcdMoveOp::Seal { attempt: self.progress.attempt, revision: self.applied, leases_checksum };
        let mut tries = 0;
        loop {
            self.pair.replace_leases(&self.own_leases, &leases).await?;
            self.has_sent_seal = true;
            tries += 1;
            match self.pair.step(&seal).await {
                Err(failure) if failure.code == Code::FailedPrecondition && tries < SEAL_TRIES => {
                    // Clients are waiting, so Oarlock's leases are listed only if `follow` has changed them.
                    self.own_leases = self.pair.oarlock.own_leases().await?;
                }
                result => return Ok(result.map(drop)?),
            }
        }
    }

    /// Lists the leases of the frozen etcd, and asks only for the times to live that are not known.
    async fn frozen_leases(&self) -> Result<LeaseTimes, CommandError> {
        let mut known = self.leases.clone();
        for _ in 0..SEAL_TRIES {
            known = self.pair.etcd.leases_at_once(&known).await?;
            // No lease ends any more. The leader, which tells the times, may not have applied the last grant yet.
            if known.values().all(|ttl_ms| *ttl_ms > 0) {
                return Ok(known);
            }
            known.retain(|_, ttl_ms| *ttl_ms > 0);
            sleep(LOOK_EVERY).await;
        }
        Err(CommandError::Local("the members of etcd do not agree about their leases".into()))
    }

    /// Waits until etcd differs from the seal. Errors mean nothing, because etcd is being stopped.
    pub(super) async fn notice_change(&self, alarm: SwitchAlarm) -> CommandError {
        loop {
            sleep(LOOK_EVERY).await;
            let checksum = self.pair.etcd.users_checksum().await;
            let Ok(listed) = self.pair.etcd.call(AlarmRequest::default()).await else { continue };
            // etcd 3.4 lists its alarms without a header.
            let Ok(header) = self.pair.etcd.header().await else { continue };
            // The operator's command may have led etcd's addresses to Oarlock already.
            if header.cluster_id != self.progress.etcd_cluster_id {
                continue;
            }

            let has_both_alarms =
                listed.alarms.iter().filter(|listed| listed.member_id == alarm.0).count() == 2;
            if !has_both_alarms || revision_of(header.revision) > self.applied {
                return CommandError::ConditionFailed("somebody has disarmed etcd's alarm".into());
            }
            if let Ok(checksum) = checksum
                && let Err(error) = check_users(&self.progress, checksum)
            {
                return error;
            }
        }
    }

    /// Adds advice to an error before the freeze, if an interrupted run has left a seal or an alarm.
    pub(super) async fn mention_earlier_run(&self, error: CommandError) -> CommandError {
        let present = self.pair.oarlock.progress().await.unwrap_or(self.progress);
        if present.phase() == Phase::Sealed {
            return with_advice(error, &ways_on(self.args));
        }
        match self.pair.etcd.call_once(AlarmRequest::default()).await {
            Ok(listed) if listed.alarms.iter().any(|alarm| freeze::is_of_move(alarm.member_id)) => {
                with_advice(
                    error,
                    &format!("etcd is still frozen. To go back, first run: {}", command(self.args, "cancel")),
                )
            }
            Ok(_) | Err(_) => advise_repeating(error, self.args),
        }
    }

    /// Ends the freeze after an error, and adds to its message what holds now.
    pub(super) async fn go_back(&self, alarm: SwitchAlarm, error: CommandError) -> CommandError {
        let etcd = &self.pair.etcd;
        let disarmed = if self.has_sent_seal {
            end_attempt(self.pair).await
        } else {
            // No seal relies on this alarm, so etcd need not wait for an Oarlock that has failed.
            etcd.thaw(alarm.0).await.map_err(CommandError::from)
        };
        if disarmed.is_ok() && etcd.alarms().await.is_ok_and(|alarms| alarms.is_empty()) {
            let cancelled = with_advice(error, "The switch is cancelled, and etcd takes writes again");
            return match route_clients(self.args.route.as_deref(), ClientRoute::Etcd).await {
                Ok(()) => cancelled,
                Err(failure) => {
                    with_advice(cancelled, &format!("Send the clients there yourself: {failure}"))
                }
            };
        }
        with_advice(error, &format!("etcd may still be frozen.\n{}", ways_on(self.args)))
    }
}
