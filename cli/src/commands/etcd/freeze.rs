//! etcd freeze: the alarm CORRUPT, which stops writes, expiries and compactions, and survives restarts.
//!
//! An alarm names a member, but any number will do, and a cluster stays frozen while it has one. So the number says who
//! has raised an alarm, and nobody disarms another's.
//!
//! In etcd 3.4 and 3.5, the first NOSPACE takes the place of an earlier CORRUPT, and allows deletions again. A refused put
//! can raise it. So etcd gets a NOSPACE of the same number first.
//!
//! On the way back, a further NOSPACE in Oarlock says that a checked export relies on the freeze. Its number is above the
//! freeze's, so `etcdctl alarm disarm` fails before it gets there.

use super::connection::{ApiCluster, CallResult, ETCD};
use super::queries::revision_of;
use crate::args::CommonArgs;
use crate::commands::way_back::{MarkContent, OarlockPosition, VerifiedMark};
use crate::error::CommandError;
use crate::output::{self, say};
use oarlock_proto::etcd::etcdserverpb::alarm_request::AlarmAction;
use oarlock_proto::etcd::etcdserverpb::{AlarmRequest, AlarmType, DeleteRangeRequest};
use oarlock_types::command::Alarm;
use oarlock_types::{Gate, ReleaseLevel};
use serde_json::json;
use std::collections::BTreeSet;
use tonic::Code;

/// The highest 12 bits in the number of a [`SwitchAlarm`], the next 20 for its cluster, and 16 each for the rest.
const SWITCH_MARK: u64 = 0x0a7;
const CLUSTER_MASK: u64 = 0xf_ffff;

const EXPORT_ELSEWHERE: &str = "Oarlock stays frozen: an export has passed `verify --way-back`, and would lack later writes.\n\
    To give up that move, run `oarlock etcd freeze --oarlock --undo` in the directory that has the export's file \
    *.verified. If that file is lost, and nobody will use the export, add --force";

/// The alarm of one run of `oarlock etcd switch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SwitchAlarm(pub(super) u64);

impl SwitchAlarm {
    /// Draws a number for an attempt of the cluster of Oarlock with this id.
    pub(super) fn draw(cluster_id: u64, attempt: u64) -> Self {
        let run = u64::from(rand::random::<u16>());
        Self(SWITCH_MARK << 52 | (cluster_id & CLUSTER_MASK) << 32 | (attempt & 0xffff) << 16 | run)
    }

    /// Returns the attempt; `None` if no switch to the cluster with this id has raised the alarm.
    pub(super) fn attempt_of(self, cluster_id: u64) -> Option<u64> {
        (self.0 >> 32 == SWITCH_MARK << 20 | cluster_id & CLUSTER_MASK).then_some(self.0 >> 16 & 0xffff)
    }
}

impl ApiCluster {
    /// Lists the numbers of the alarms CORRUPT, and of freezes that were interrupted half-way.
    pub(super) async fn alarms(&self) -> CallResult<BTreeSet<u64>> {
        let mut all = self.call(AlarmRequest::default()).await?.alarms;
        all.retain(|alarm| alarm.alarm() == AlarmType::Corrupt || is_of_move(alarm.member_id));
        Ok(all.iter().map(|alarm| alarm.member_id).collect())
    }

    /// Raises the alarms with this number.
    pub(super) async fn freeze(&self, number: u64) -> Result<(), CommandError> {
        if self.name != ETCD {
            return Ok(self.set_alarm(number, AlarmType::Corrupt, AlarmAction::Activate).await?);
        }
        self.set_alarm(number, AlarmType::Nospace, AlarmAction::Activate).await?;
        self.set_alarm(number, AlarmType::Corrupt, AlarmAction::Activate).await?;

        // If a tool has disarmed only NOSPACE, etcd 3.4 goes on listing CORRUPT, but neither that nor a further one has an
        // effect. Deleting an empty range shows this, and changes nothing.
        let nothing = DeleteRangeRequest { key: "-".into(), range_end: "-".into(), prev_kv: false };
        match self.call(nothing).await {
            Err(failure) if failure.code == Code::DataLoss => Ok(()),
            Err(failure) => Err(failure.into()),
            Ok(_) => Err(CommandError::ConditionFailed(
                "etcd takes deletions in spite of its alarms, because somebody has disarmed half of an earlier freeze. \
                 End that freeze with `oarlock etcd cancel` or `oarlock etcd freeze --undo`, and begin again"
                    .into(),
            )),
        }
    }

    /// Returns the state at which `freeze` holds this cluster of Oarlock. Fails if it takes writes.
    pub(super) async fn frozen_position(&self) -> Result<OarlockPosition, CommandError> {
        // In this order, no write can follow the revision.
        if !self.alarms().await?.contains(&Alarm::FREEZE.node.get()) {
            return Err(CommandError::ConditionFailed(
                "Oarlock is not frozen, so it may take further writes".into(),
            ));
        }
        let header = self.header().await?;
        Ok(OarlockPosition { cluster_id: header.cluster_id, revision: revision_of(header.revision).get() })
    }

    /// Ties the mark of an export to the freeze at `frozen`, so that `--undo` cannot leave it valid.
    pub(super) async fn certify_export(
        &self,
        mark: &VerifiedMark,
        frozen: OarlockPosition,
    ) -> Result<(), CommandError> {
        // The file gets the number first, so that an interrupted run leaves no alarm without its mark.
        let number = mark.alarm().unwrap_or_else(|| Alarm::of_export(rand::random()).node.get());
        mark.write(MarkContent { alarm: number, has_passed: false })?;
        self.set_alarm(number, AlarmType::Nospace, AlarmAction::Activate).await?;

        // An `--undo` before the alarm has not seen it.
        let present = self.frozen_position().await;
        if present.as_ref().is_ok_and(|present| *present == frozen) {
            return mark.write(MarkContent { alarm: number, has_passed: true });
        }
        self.thaw(number).await?;
        present?;
        Err(CommandError::ConditionFailed("Oarlock has taken writes during the comparison".into()))
    }

    /// Withdraws the marks of all checked exports, and disarms their alarms. Only `force` goes on without a mark.
    pub(super) async fn give_up_exports(&self, force: bool) -> Result<(), CommandError> {
        for number in self.alarms().await?.into_iter().filter(|number| Alarm::is_of_export(*number)) {
            match VerifiedMark::in_working_directory(number) {
                Some(mark) => mark.withdraw()?,
                None if force => {}
                None => return Err(CommandError::ConditionFailed(EXPORT_ELSEWHERE.into())),
            }
            self.thaw(number).await?;
        }
        Ok(())
    }

    /// Disarms the alarms with this number. CORRUPT goes first, so that it is never listed without its effect.
    pub(super) async fn thaw(&self, number: u64) -> CallResult<()> {
        self.set_alarm(number, AlarmType::Corrupt, AlarmAction::Deactivate).await?;
        self.set_alarm(number, AlarmType::Nospace, AlarmAction::Deactivate).await
    }

    async fn set_alarm(&self, member_id: u64, kind: AlarmType, action: AlarmAction) -> CallResult<()> {
        self.call(AlarmRequest { action: action.into(), member_id, alarm: kind.into() }).await.map(drop)
    }

    /// Fails if the cluster has an alarm that `is_own` does not accept. Returns the numbers of the others.
    pub(super) async fn own_alarms(
        &self,
        is_own: impl Fn(u64) -> bool,
    ) -> Result<BTreeSet<u64>, CommandError> {
        let all = self.alarms().await?;
        match all.iter().find(|number| !is_own(**number)) {
            Some(number) => {
                Err(CommandError::ConditionFailed(format!("{} is frozen: {}", self.name, describe(*number))))
            }
            None => Ok(all),
        }
    }
}

/// Returns true if `freeze`, `switch` or `verify --way-back` has raised the alarm with this number.
pub(super) fn is_of_move(number: u64) -> bool {
    number == Alarm::FREEZE.node.get() || number >> 52 == SWITCH_MARK || Alarm::is_of_export(number)
}

/// Connects to those endpoints that belong to the operator's cluster of Oarlock.
pub(super) async fn own_cluster(common: &CommonArgs) -> Result<ApiCluster, CommandError> {
    ApiCluster::oarlock(common)?.at(&crate::commands::snapshot::own_endpoints(common).await?)
}

/// Freezes a cluster.
pub(super) async fn run(common: &CommonArgs, cluster: &ApiCluster) -> Result<(), CommandError> {
    // A missing permission should show before anything stops, and another's CORRUPT must keep its effect.
    cluster.revision().await?;
    cluster.own_alarms(is_of_move).await?;
    if cluster.name != ETCD {
        check_level(common).await?;
    }

    eprintln!("freezing {}. To go back, run the same command with --undo", cluster.name);
    cluster.freeze(Alarm::FREEZE.node.get()).await?;

    let revision = cluster.revision().await?;
    if common.is_json() {
        output::print_json(&json!({ "frozen": true, "revision": revision.get() }));
    } else {
        say!("{} is frozen at revision {revision}", cluster.name);
    }
    Ok(())
}

/// Fails at release levels where the alarm lets writes pass that are already on their way. An export could miss them.
async fn check_level(common: &CommonArgs) -> Result<(), CommandError> {
    let level = crate::commands::upgrade::ask(&common.connect().await?).await?.level;
    if ReleaseLevel(level).allows(Gate::Freeze) {
        return Ok(());
    }
    Err(CommandError::ConditionFailed(format!(
        "a freeze needs release level {}, and the cluster has {level}. `oarlock upgrade` shows what it waits for",
        Gate::Freeze.level().get()
    )))
}

/// Ends the freeze of [`run`]. Exports are given up in any cluster, because --etcd-endpoints may name Oarlock.
pub(super) async fn undo(common: &CommonArgs, cluster: &ApiCluster, force: bool) -> Result<(), CommandError> {
    cluster.give_up_exports(force).await?;
    cluster.thaw(Alarm::FREEZE.node.get()).await?;
    report_thawed(common, cluster).await
}

/// Says that a cluster takes writes, or fails if it has further alarms.
pub(super) async fn report_thawed(common: &CommonArgs, cluster: &ApiCluster) -> Result<(), CommandError> {
    cluster.own_alarms(|_| false).await?;
    if !cluster.call(AlarmRequest::default()).await?.alarms.is_empty() {
        eprintln!(
            "warning: {} has the alarm NOSPACE. Make space, and run `etcdctl alarm disarm`",
            cluster.name
        );
    }
    if common.is_json() {
        output::print_json(&json!({ "frozen": false }));
    } else {
        say!("{} takes writes again", cluster.name);
    }
    Ok(())
}

/// Says where an alarm comes from, and what ends it.
fn describe(number: u64) -> String {
    if number == Alarm::FREEZE.node.get() || Alarm::is_of_export(number) {
        "`oarlock etcd freeze` has done that, and its --undo ends it".into()
    } else if number >> 52 == SWITCH_MARK {
        "a switch has done that. Run `oarlock etcd cancel` with that switch's cluster of Oarlock. If that cluster is \
         gone and has never opened, run `etcdctl alarm disarm`"
            .into()
    } else {
        format!("it has the alarm CORRUPT for the member {number:x}, whose data may be damaged")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_names_its_cluster_and_attempt() {
        let alarm = SwitchAlarm::draw(u64::MAX - 5, 3);
        assert_eq!(alarm.attempt_of(u64::MAX - 5), Some(3));
        assert_eq!(alarm.attempt_of(u64::MAX - 4), None);
        assert_eq!(SwitchAlarm(Alarm::FREEZE.node.get()).attempt_of(0), None);
    }
}
