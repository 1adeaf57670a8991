//! etcd switch, cancel: hands the service over from etcd to the cluster that follows it.
//!
//! | after this step | takes writes | going back needs |
//! | --- | --- | --- |
//! | checks, and catching up | etcd | nothing |
//! | holding the clients at the balancer | etcd, from other clients | routing them to etcd |
//! | freezing etcd | neither | disarming this run's alarm |
//! | sealing Oarlock; stopping etcd | neither | Oarlock's word that this attempt never opens; then disarming |
//! | opening Oarlock | Oarlock | an export |

use super::advice::{advise_repeating, command, same_switch, ways_on, with_advice};
use super::connection::ApiCluster;
use super::follower::MovePair;
use super::freeze::{self, SwitchAlarm};
use super::members::{self, AddressState, RunningEtcd};
use super::scripts::{ClientRoute, route_clients, run_in_shell};
use super::switch_run::{SwitchRun, end_attempt};
use super::wal_check::{LoggedFreeze, MemberWals, READ_TIMEOUT};
use crate::args::{CommonArgs, EtcdSwitchArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use futures::future::join_all;
use oarlock_proto::unstable::migration::progress_response::Phase;
use oarlock_proto::unstable::migration::{ProgressRequest, ProgressResponse};
use oarlock_types::etcd_move::EtcdMoveOp;
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::time::timeout;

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
            check_stopped(&pair, &progress, args).await?;
            check_attempt_in_wals(&pair, &progress, args).await?;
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
    let reading = async {
        let urls = members::list(oarlock).await.map_or_else(|_| oarlock.urls.to_vec(), |(_, urls)| urls);
        let members = Vec::from_iter(urls.chunks(1).filter_map(|url| oarlock.at(url).ok()));
        join_all(members.iter().map(|one| one.call_once(ProgressRequest {}))).await
    };
    // A member that is down or slow must not hold up the clients.
    let _ = timeout(SPREAD_TIME, reading).await;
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

/// Checks the operator's word that etcd has stopped, as far as that is possible.
async fn check_stopped(
    pair: &MovePair,
    progress: &ProgressResponse,
    args: &EtcdSwitchArgs,
) -> Result<(), CommandError> {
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
            "etcd still answers at {}; stop that member\n{}",
            urls[at],
            ways_on(args)
        ))),
        None => Ok(()),
    }
}

/// Checks the logs for all alarms of the sealed attempt, because only the interrupted run knew its own.
async fn check_attempt_in_wals(
    pair: &MovePair,
    progress: &ProgressResponse,
    args: &EtcdSwitchArgs,
) -> Result<(), CommandError> {
    let urls = pair.etcd.urls.to_vec();
    let Some(command) = &args.etcd_wal else {
        eprintln!(
            "warning: without --etcd-wal, nothing shows whether etcd has members besides {}",
            urls.join(",")
        );
        return Ok(());
    };
    let cluster_id = progress.etcd_cluster_id;
    let wals = MemberWals { command, cluster_id, urls, majority: None, time_limit: READ_TIMEOUT };

    let own_cluster = pair.oarlock.header().await?.cluster_id;
    let attempt = progress.attempt;
    let logged = wals.read_freeze(move |number| SwitchAlarm(number).attempt_of(own_cluster) == Some(attempt));
    require_unbroken(pair, args, logged.await).await
}

/// Fails unless the logs of the stopped etcd show a freeze that has lasted.
async fn require_unbroken(
    pair: &MovePair,
    args: &EtcdSwitchArgs,
    logged: Result<LoggedFreeze, CommandError>,
) -> Result<(), CommandError> {
    if let LoggedFreeze::Unbroken { .. } = logged.map_err(|error| with_advice(error, &ways_on(args)))? {
        return Ok(());
    }

    // The seal is stale, and must not let a later run without --etcd-wal open Oarlock.
    let cancelled = pair.step(&EtcdMoveOp::Cancel).await;
    let error = CommandError::ConditionFailed(format!(
        "somebody has disarmed etcd's alarm, so Oarlock may lack etcd's last writes, and stays closed. Start etcd again\n  \
         to finish while etcd runs: {}\n  to go back while etcd runs: {}",
        same_switch(args),
        command(args, "cancel")
    ));
    Err(match cancelled {
        Ok(_) => error,
        Err(failure) => with_advice(error, &format!("Do not use --etcd-is-stopped. {failure}")),
    })
}

/// Freezes etcd, seals Oarlock, and waits until etcd has stopped.
async fn stop_etcd(
    pair: &MovePair,
    progress: ProgressResponse,
    args: &EtcdSwitchArgs,
) -> Result<SealedAttempt, CommandError> {
    let mut run = SwitchRun::new(pair, args, progress);
    let (alarm, members) = match run.prepare().await {
        Ok(prepared) => prepared,
        Err(error) => return Err(run.mention_earlier_run(error).await),
    };
    let args = &run.args.clone();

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

    let wals = run.member_wals(&members);
    members.watch_writes_after(run.applied);
    eprintln!("Oarlock has all of etcd's data, up to revision {}", run.applied);
    let stopping = async {
        match &args.stop_etcd {
            Some(command) => run_stop_command(command, &members).await?,
            None => eprintln!("stop all members of etcd now"),
        }
        members.wait_until_stopped(run.applied).await
    };
    let stopped = tokio::select! {
        stopped = stopping => stopped,
        error = run.notice_change(alarm) => Err(error),
        // Some members may be down by now, so only the operator can choose between the two ways.
        () = stop.requested() => {
            return Err(CommandError::ConditionFailed(format!("interrupted, and etcd is frozen\n{}", ways_on(args))));
        }
    };
    if let Err(error) = stopped {
        return Err(run.go_back(alarm, error).await);
    }

    if let Some(wals) = wals {
        let reading = wals.read_freeze(move |number| number == alarm.0);
        require_unbroken(pair, args, stop.run_unless_stopped("reading etcd's logs", reading).await).await?;
    }
    Ok(SealedAttempt { attempt: run.progress.attempt, paused })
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
