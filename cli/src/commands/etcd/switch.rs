//! etcd switch, cancel: hands the service over from etcd to the cluster that follows it.
//!
//! | after this step | takes writes | going back needs |
//! | --- | --- | --- |
//! | checks, and catching up | etcd | nothing |
//! | holding the clients at the balancer | etcd, from other clients | routing them to etcd |
//! | freezing etcd | neither | disarming this run's alarm |
//! | sealing Oarlock; stopping etcd | neither | Oarlock's word that this attempt never opens; then disarming |
//! | opening Oarlock | Oarlock | an export |

use super::advice::{command, same_switch, ways_on, with_advice};
use super::connection::{ApiCallError, ApiCluster};
use super::follower::{BEGIN_AGAIN, MovePair, check_users, replay_error};
use super::freeze::{self, SwitchAlarm};
use super::members::{self, AddressState, RunningEtcd};
use super::queries::{LeaseTimes, revision_of};
use super::scripts::{ClientRoute, route_clients, run_in_shell};
use super::verify;
use super::watch::ChangeFeed;
use crate::args::{CommonArgs, EtcdSwitchArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use futures::future::join_all;
use oarlock_proto::etcd::etcdserverpb::AlarmRequest;
use oarlock_proto::unstable::migration::progress_response::Phase;
use oarlock_proto::unstable::migration::{ProgressRequest, ProgressResponse};
use oarlock_state::etcd_move::leases_checksum;
use oarlock_types::Revision;
use oarlock_types::command::Alarm;
use oarlock_types::etcd_move::{EtcdChange, EtcdMoveOp};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tonic::Code;

/// etcd is frozen once catching up with it takes no longer than this.
const CLOSE_ENOUGH: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Number of tries to make the leases equal. A running `follow` may pass on an older list in between.
const SEAL_TRIES: usize = 5;
/// Time for which the clients wait until every member of Oarlock has learned of the opening.
const SPREAD_TIME: Duration = Duration::from_millis(500);

/// An attempt whose etcd has stopped.
struct SealedAttempt {
    attempt: u64,
    /// Start of the pause in writes, if this run has begun it.
    paused: Option<Instant>,
}

/// Lets Oarlock take etcd's place.
pub(super) async fn run(common: &CommonArgs, args: &EtcdSwitchArgs) -> Result<(), CommandError> {
    let pair =
        MovePair { etcd: ApiCluster::etcd(common, &args.etcd)?, oarlock: ApiCluster::oarlock(common)? };
    let progress = progress_of_move(&pair).await.map_err(|error| advise_repeating(error, args))?;
    let mut paused = None;
    if progress.phase() == Phase::Opened {
        pair.check_still_replaces().await?;
    } else {
        let sealed = if args.etcd_is_stopped {
            check_stopped(&pair, &progress).await?;
            SealedAttempt { attempt: progress.attempt, paused: None }
        } else {
            stop_etcd(&pair, progress, args).await?
        };
        paused = sealed.paused;
        eprintln!("opening Oarlock");
        let opened = pair.step(&EtcdMoveOp::Open { attempt: sealed.attempt }).await;
        opened.map_err(|failure| with_advice(failure.into(), &ways_on(args)))?;
    }

    if let Some(route) = &args.route {
        wait_until_open_everywhere(&pair.oarlock).await;
        let routed = route_clients(Some(route), ClientRoute::Oarlock).await;
        routed.map_err(|error| with_advice(error, "Oarlock is open, so run that command again"))?;
    }
    print_opened(common, args, paused.map(|began| began.elapsed()));
    Ok(())
}

/// Makes a linearizable read at each member, because one that has not applied the opening would refuse clients.
async fn wait_until_open_everywhere(oarlock: &ApiCluster) {
    let members = Vec::from_iter(oarlock.urls.chunks(1).filter_map(|url| oarlock.at(url).ok()));
    // A member that is down or slow must not hold up the clients.
    let _ = timeout(SPREAD_TIME, join_all(members.iter().map(|one| one.call_once(ProgressRequest {})))).await;
}

fn print_opened(common: &CommonArgs, args: &EtcdSwitchArgs, pause: Option<Duration>) {
    if common.is_json() {
        let paused_ms = pause.map(|pause| pause.as_millis() as u64);
        return output::print_json(&json!({ "opened": true, "paused_ms": paused_ms }));
    }

    if let Some(pause) = pause {
        eprintln!("writes have paused for {:.1} s", pause.as_secs_f64());
    }
    if args.route.is_some() {
        say!("Oarlock is open, and has the clients. Never start this etcd again");
    } else {
        say!("Oarlock is open. Send the clients there, and never start this etcd again");
    }
}

/// Adds the command that goes on to a failure of a connection or a member. Other errors name their own remedy.
fn advise_repeating(error: CommandError, args: &EtcdSwitchArgs) -> CommandError {
    match error {
        CommandError::Local(_) => with_advice(
            error,
            &format!("This run has not changed etcd. When the cause is gone, run: {}", same_switch(args)),
        ),
        other => other,
    }
}

/// Lets etcd take writes again, unless Oarlock has opened.
pub(super) async fn cancel(
    common: &CommonArgs,
    etcd: ApiCluster,
    route: Option<&str>,
) -> Result<(), CommandError> {
    let pair = MovePair { etcd, oarlock: ApiCluster::oarlock(common)? };
    let unknown = "Only the cluster that follows etcd knows whether it has opened. If it is lost, and has never served a \
                   client, stop its members for good, and run `etcdctl alarm disarm`";
    let progress = progress_of_move(&pair).await.map_err(|error| with_advice(error, unknown))?;
    if progress.phase() == Phase::Opened {
        return Err(CommandError::ConditionFailed(
            "Oarlock has opened, so etcd may lack writes, and must stay frozen. The way back is `oarlock etcd export`".into(),
        ));
    }

    // Without etcd, the cancellation would only take away the way forward.
    pair.check_source(&progress)
        .await
        .map_err(|error| with_advice(error, "Going back needs the old etcd running"))?;
    end_attempt(&pair).await?;
    route_clients(route, ClientRoute::Etcd).await?;
    freeze::report_thawed(common, &pair.etcd).await
}

async fn progress_of_move(pair: &MovePair) -> Result<ProgressResponse, CommandError> {
    let progress = pair.oarlock.progress().await?;
    if progress.phase() == Phase::NoMove {
        let urls = pair.oarlock.urls.join(",");
        return Err(CommandError::ConditionFailed(format!(
            "the cluster at {urls} does not follow etcd; see `oarlock etcd follow`"
        )));
    }
    Ok(progress)
}

/// Ends the present attempt in Oarlock's log, and only then disarms the alarms of all ended attempts.
async fn end_attempt(pair: &MovePair) -> Result<(), CommandError> {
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

/// Checks the operator's word that etcd has stopped, as far as that is possible.
async fn check_stopped(pair: &MovePair, progress: &ProgressResponse) -> Result<(), CommandError> {
    if progress.phase() != Phase::Sealed {
        return Err(CommandError::ConditionFailed(
            "Oarlock may lack etcd's last writes. Start etcd, and switch without --etcd-is-stopped. If etcd is lost for \
             good, save a snapshot of Oarlock, and restore that"
                .into(),
        ));
    }

    let urls = &pair.etcd.urls;
    let states =
        join_all(urls.iter().map(|url| members::probe(&pair.etcd, progress.etcd_cluster_id, url))).await;
    match states.iter().position(|state| matches!(state, AddressState::Member(_) | AddressState::Failing)) {
        Some(at) => Err(CommandError::ConditionFailed(format!(
            "etcd still answers at {}; stop that member",
            urls[at]
        ))),
        None => Ok(()),
    }
}

/// Freezes etcd, seals Oarlock, and waits until etcd has stopped.
async fn stop_etcd(
    pair: &MovePair,
    progress: ProgressResponse,
    args: &EtcdSwitchArgs,
) -> Result<SealedAttempt, CommandError> {
    let applied = Revision(progress.revision);
    let feed = ChangeFeed::after(&pair.etcd, applied);
    let mut run = SwitchRun {
        pair,
        args,
        progress,
        feed,
        applied,
        leases: LeaseTimes::new(),
        own_leases: LeaseTimes::new(),
        has_sent_seal: false,
    };
    let (alarm, members) = match run.prepare().await {
        Ok(prepared) => prepared,
        Err(error) => return Err(run.mention_earlier_run(error).await),
    };

    // The advice comes first, for a run that is killed. No interrupt abandons the route or the alarm, which could then come late.
    let stop = StopSignal::listen()?;
    eprintln!("freezing etcd. If this is interrupted:\n{}", ways_on(args));
    let paused = Some(Instant::now());
    let sealing = async {
        route_clients(args.route.as_deref(), ClientRoute::Neither).await?;
        pair.etcd.freeze(alarm.0).await?;
        stop.run_unless_stopped("taking etcd's last changes", run.seal()).await
    };
    if let Err(error) = sealing.await {
        return Err(run.go_back(alarm, error).await);
    }

    eprintln!("Oarlock has all of etcd's data, up to revision {}", run.applied);
    let stopping = async {
        match &args.stop_etcd {
            Some(command) => run_stop_command(command, &members).await?,
            None => eprintln!("stop all members of etcd now"),
        }
        members.wait_until_stopped().await;
        Ok(())
    };
    let stopped = tokio::select! {
        stopped = stopping => stopped,
        error = run.notice_change(alarm) => Err(error),
        // Some members may be down by now, so only the operator can choose between the two ways.
        () = stop.requested() => {
            return Err(CommandError::ConditionFailed(format!("interrupted, and etcd is frozen\n{}", ways_on(args))));
        }
    };
    match stopped {
        Ok(()) => Ok(SealedAttempt { attempt: run.progress.attempt, paused }),
        Err(error) => Err(run.go_back(alarm, error).await),
    }
}

/// Runs the operator's command. Fails only if that has failed, and has stopped no member.
async fn run_stop_command(command: &str, members: &RunningEtcd) -> Result<(), CommandError> {
    eprintln!("stopping etcd");
    let status = run_in_shell(command).await?;
    if status.success() {
        return Ok(());
    }

    // The command may have failed only because one member was down already.
    let failure = format!("the command of --stop-etcd has ended with {status}");
    if members.all_keep_running().await {
        return Err(CommandError::Local(format!("{failure}, and has stopped no member")));
    }
    eprintln!("warning: {failure}. Stop any remaining members yourself");
    Ok(())
}

/// State of an attempt to switch, up to the seal.
struct SwitchRun<'a> {
    pair: &'a MovePair,
    args: &'a EtcdSwitchArgs,
    progress: ProgressResponse,
    feed: ChangeFeed,
    /// A revision that Oarlock has reached.
    applied: Revision,
    /// Times to live that this run has read from etcd, without the leases that a later put names. A client may have granted
    /// those anew, with the same id and another time.
    leases: LeaseTimes,
    /// Oarlock's leases, as this run has last set them.
    own_leases: LeaseTimes,
    /// Oarlock may rely on this run's alarm.
    has_sent_seal: bool,
}

impl SwitchRun<'_> {
    /// Does all that is possible while etcd still takes writes.
    async fn prepare(&mut self) -> Result<(SwitchAlarm, RunningEtcd), CommandError> {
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

        // The first round asks for every lease, which may take long. The second one leaves little for the freeze.
        eprintln!("reading etcd's leases");
        self.copy_leases().await?;
        self.catch_up().await?;
        self.copy_leases().await?;

        let members = members::find_running(etcd, self.progress.etcd_cluster_id).await?;
        while self.catch_up().await? > CLOSE_ENOUGH {}
        Ok((SwitchAlarm::draw(cluster_id, self.progress.attempt), members))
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
    async fn seal(&mut self) -> Result<(), CommandError> {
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
            known = self.pair.etcd.leases(&known).await?;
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
    async fn notice_change(&self, alarm: SwitchAlarm) -> CommandError {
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
    async fn mention_earlier_run(&self, error: CommandError) -> CommandError {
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
    async fn go_back(&self, alarm: SwitchAlarm, error: CommandError) -> CommandError {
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
