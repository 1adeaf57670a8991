//! Scenarios in which a cluster is restored from a backup, or to an earlier time.

use super::scenario_world::{ScenarioEnd, ScenarioStepResult, ScenarioWorld};
use super::single_replica::{SingleReplica, proposal_of};
use super::{ALONE, Scenario, ScenarioSetup};
use crate::history::{put, swap, value_of};
use crate::sim::workload;
use bytes::Bytes;
use oarlock_state::{RecoveryKind, RecoveryPlan};
use oarlock_types::command::{Guard, KeyRange, OpenSession, QueryReply, ReplyBody, TokenScope};
use oarlock_types::lock::{Acquire, LockClaim, LockKind, LockMode, LockOp, LockReply, LockSpec};
use oarlock_types::site::{SiteId, SiteOp, Timeline};
use oarlock_types::{Caller, Command, MemberId, Proposal, Query, Rejection, Revision, SessionId};

/// Name of the lock, and of the ephemeral key.
const NAME: Bytes = Bytes::from_static(b"name");

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 5] = [
    Scenario {
        name: "ten_years_of_recoveries",
        source: "Oarlock 0.4.0",
        recreates: "any earlier state is restored or forced, ten times in ten years",
        judged_by: "restore_raises_revisions",
        participants: ScenarioSetup { members: 1, ..ALONE },
        script: ten_years_of_recoveries,
    },
    Scenario {
        name: "backup_misses_failovers",
        source: "docs/guides/restore.md",
        recreates: "two sites take over from each other after a backup, which is then restored twice",
        judged_by: "restore_raises_revisions",
        participants: ScenarioSetup { members: 1, ..ALONE },
        script: backup_misses_failovers,
    },
    Scenario {
        name: "backup_restored_twice",
        source: "docs/guarantees.md",
        recreates: "a cluster writes after its backup, and so does each of several clusters that are restored from it",
        judged_by: "restore_raises_revisions",
        participants: ScenarioSetup { members: 1, ..ALONE },
        script: backup_restored_twice,
    },
    Scenario {
        name: "backup_with_held_lock",
        source: "docs/guides/restore.md",
        recreates: "a backup is made while a session holds a lock and an ephemeral key, and is restored",
        judged_by: "restore_ends_sessions",
        participants: ScenarioSetup { members: 1, ..ALONE },
        script: backup_with_held_lock,
    },
    Scenario {
        name: "restore_after_wrong_clock",
        source: "Oarlock 0.3.0",
        recreates: "the leader's clock is ahead or behind during some writes, and is corrected",
        judged_by: "restore_to_time",
        participants: ScenarioSetup { members: 1, ..ALONE },
        script: restore_after_wrong_clock,
    },
];

fn backup_restored_twice(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut cluster = SingleReplica::found()?;
    write_keys(scenario, &mut cluster)?;
    let backup = cluster.save();
    let mut highest = write_keys(scenario, &mut cluster)?.1;
    for _ in 0..3 {
        cluster =
            SingleReplica::restore(&backup, cluster.wall_ms + scenario.chance.between(1_000, 86_400_000))?;
        let (first, last) = write_keys(scenario, &mut cluster)?;
        let what =
            format!("a restored cluster, which begins at {first}, is above the earlier revision {highest}");
        scenario.promised("restore_raises_revisions", &what, first > highest)?;
        highest = last;
    }
    Ok(())
}

fn ten_years_of_recoveries(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    const YEAR_MS: u64 = 365 * 86_400_000;
    let mut cluster = SingleReplica::found()?;
    let end_ms = cluster.wall_ms + 10 * YEAR_MS;
    let mut states = Vec::new();

    for left in (0..10).rev() {
        states.push(cluster.save());
        let highest = write_keys(scenario, &mut cluster)?.1;
        let kind = *scenario.chance.pick(&[RecoveryKind::Restore, RecoveryKind::Force]);
        let follows_at_once = left > 0 && scenario.chance.one_in(3);
        let wall_ms = if follows_at_once { cluster.wall_ms + 1_000 } else { end_ms - left * YEAR_MS };
        let plan = RecoveryPlan { kind, ..RecoveryPlan::default() };
        cluster = SingleReplica::recover(scenario.chance.pick(&states), wall_ms, &plan)?;

        let first = write_keys(scenario, &mut cluster)?.0;
        let what = format!("{kind:?} begins at {first}, which is above {highest} and below 10^14");
        scenario.promised(
            "restore_raises_revisions",
            &what,
            highest < first && first.get() < 10_u64.pow(14),
        )?;
    }
    Ok(())
}

fn backup_misses_failovers(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut cluster = SingleReplica::found()?;
    cluster.execute(Command::Site(SiteOp::Add { name: "b".to_owned() }))?;
    let backup = cluster.save();

    for number in 1..=scenario.chance.between(2, 20) {
        let site = SiteId((number % 2) as u8);
        let machine = cluster.machine();
        cluster.execute(Command::Site(SiteOp::Failover {
            timeline: Timeline::next_for(site, machine.sites().timeline, machine.revision()),
            site,
            cluster_id: machine.cluster_id() + 1,
            conf_state: machine.conf_state().clone(),
            voters: vec![MemberId(1)],
            learners: Vec::new(),
            pause_ms: 0,
        }))?;
    }

    for _ in 0..2 {
        let highest = cluster.machine().revision();
        cluster = SingleReplica::restore(&backup, cluster.wall_ms + 1_000)?;
        let first = write_keys(scenario, &mut cluster)?.0;
        let what =
            format!("a restored cluster, which begins at {first}, is above the earlier revision {highest}");
        scenario.promised("restore_raises_revisions", &what, first > highest)?;
    }
    Ok(())
}

/// Makes some writes. Returns the revisions of the first and of the last one.
fn write_keys(
    scenario: &mut ScenarioWorld,
    cluster: &mut SingleReplica,
) -> ScenarioStepResult<(Revision, Revision)> {
    let first = cluster.execute(Command::Txn(put(&NAME, value_of(0))))?.revision;
    for number in 0..scenario.chance.below(20) {
        cluster.execute(Command::Txn(put(&NAME, value_of(number))))?;
    }
    Ok((first, cluster.machine().revision()))
}

fn backup_with_held_lock(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    const CHECK: &str = "restore_ends_sessions";
    let mut original = SingleReplica::found()?;
    let holder = open_session(&mut original)?;
    original.execute(Command::Txn(workload::acquire(&NAME, 1, holder)))?;
    let Some(old_token) = try_lock(&mut original, holder) else {
        return scenario.happened("a free lock was granted", false);
    };
    let mut restored = SingleReplica::restore(&original.save(), original.wall_ms + 1_000)?;

    let guards = vec![Guard { scope: TokenScope::Lock(NAME), token: old_token }];
    let write = proposal_of(Caller::Anonymous, Command::Txn(put(&"other".into(), value_of(2))));
    let is_fenced =
        matches!(restored.apply(vec![Proposal { guards, ..write }]), Err(Rejection::Fenced { .. }));
    scenario.promised(CHECK, "a token of the old cluster is refused", is_fenced)?;

    let successor = open_session(&mut restored)?;
    let is_paused =
        restored.machine().sites().pause_ms == 60_000 && try_lock(&mut restored, successor).is_none();
    scenario.promised(
        CHECK,
        "no lock is granted for as long as the old holder's session lasts",
        is_paused,
    )?;
    restored.execute(Command::Site(SiteOp::Resume))?;
    let is_granted = try_lock(&mut restored, successor).is_some_and(|token| token > old_token);
    scenario.promised(CHECK, "the lock is free, and its next token is higher", is_granted)?;

    let created = restored.execute(Command::Txn(swap(&NAME, None, value_of(3))))?;
    let was_absent = matches!(created.body, ReplyBody::Txn(reply) if reply.succeeded);
    scenario.promised(CHECK, "the ephemeral key is gone", was_absent)
}

fn open_session(cluster: &mut SingleReplica) -> ScenarioStepResult<SessionId> {
    let principal = String::new();
    let open =
        OpenSession { id: SessionId(0), secret: [7; 16], timeout_ms: 60_000, principal, is_lease: false };
    match cluster.execute(Command::OpenSession(open))?.body {
        ReplyBody::SessionOpened { session, .. } => Ok(session),
        other => Err(ScenarioEnd::Invalid(format!("the reply to a new session is {other:?}"))),
    }
}

/// Acquires the lock without waiting. Returns its token if it was granted.
fn try_lock(cluster: &mut SingleReplica, session: SessionId) -> Option<Revision> {
    let acquire = Acquire {
        claim: LockClaim { session, request: 1 },
        locks: vec![LockSpec { name: NAME, kind: LockKind::Mutex, mode: LockMode::Exclusive }],
        wait: false,
        metadata: Bytes::new(),
        priority: 0,
        preempt: false,
        lock_delay_ms: 0,
    };
    match cluster.execute(Command::Lock(LockOp::Acquire(acquire))).ok()?.body {
        ReplyBody::Lock(LockReply::Granted { token }) => Some(token),
        _ => None,
    }
}

/// A revision, and a true time at which it was current, in milliseconds since 1970.
struct DatedRevision {
    revision: Revision,
    true_ms: u64,
}

fn restore_after_wrong_clock(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    // The error exceeds the ten seconds for which the clock is wrong. With a smaller one, the server takes the
    // jump for an outage, and its answers are off by the error.
    let error_ms = scenario.chance.between(15_000, 40_000) as i64;
    for error_ms in [error_ms, -error_ms] {
        let mut cluster = SingleReplica::found()?;
        let mut written = write_each_second(&mut cluster, 60, 0)?;
        written.extend(write_each_second(&mut cluster, 10, error_ms)?);
        written.extend(write_each_second(&mut cluster, 60, 0)?);
        judge_times(scenario, &cluster, &written)?;
    }
    Ok(())
}

/// Writes once a second, while the leader's clock is wrong by `error_ms`. The clock is right before and afterwards.
fn write_each_second(
    cluster: &mut SingleReplica,
    seconds: u64,
    error_ms: i64,
) -> ScenarioStepResult<Vec<DatedRevision>> {
    let mut written = Vec::new();
    for number in 0..seconds {
        cluster.wall_ms = cluster.wall_ms.saturating_add_signed(error_ms);
        let revision = cluster.execute(Command::Txn(put(&NAME, value_of(number))))?.revision;
        cluster.wall_ms = cluster.wall_ms.saturating_add_signed(-error_ms);
        written.push(DatedRevision { revision, true_ms: cluster.wall_ms + 500 });
        cluster.pass(999);
    }
    Ok(written)
}

/// Checks that each true time is refused, or leads to the revision that was current then.
fn judge_times(
    scenario: &ScenarioWorld,
    cluster: &SingleReplica,
    written: &[DatedRevision],
) -> ScenarioStepResult {
    const CHECK: &str = "restore_to_time";
    let mut refused = 0;
    for DatedRevision { revision, true_ms } in written {
        match cluster.read(&Query::RevisionAt { range: KeyRange::Key(NAME), stamp_ms: *true_ms }) {
            Ok(QueryReply::AmbiguousTime(_)) => refused += 1,
            Ok(QueryReply::RevisionAt { revision: found, .. }) => {
                let what = format!("the time of revision {revision} leads to it, and not to {found:?}");
                scenario.promised(CHECK, &what, found == Some(*revision))?;
            }
            other => return Err(ScenarioEnd::Invalid(format!("the reply to a time is {other:?}"))),
        }
    }
    scenario.happened("the wrong clock made a time ambiguous", refused > 0)?;
    // Only the ten times that the wrong clock has skipped, and the ten that it has shown, are in doubt.
    scenario.promised(CHECK, &format!("at most 22 times are refused, and not {refused}"), refused <= 22)
}
