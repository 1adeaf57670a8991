//! Alarms and downgrades, for the `Maintenance` service.
//!
//! An alarm that an operator raises is replicated, stays until an operator disarms it, and has the same effect as in
//! etcd: `NOSPACE` refuses writes that need space, and `CORRUPT` refuses all writes. A member that is short of disk or
//! over its quota does not raise an alarm. It reports one of its own for as long as the shortage lasts.

use super::door::{EtcdCaller, EtcdDoor};
use super::errors;
use oarlock_base::config::EtcdVersion;
use oarlock_node::core::request::{
    Consistency, MemberReply, MemberRequest, MemberStatus, UpgradeStatus, WriteRequest,
};
use oarlock_proto::etcd::etcdserverpb::alarm_request::AlarmAction;
use oarlock_proto::etcd::etcdserverpb::downgrade_request::DowngradeAction;
use oarlock_proto::etcd::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, DowngradeRequest};
use oarlock_types::command::{Alarm, AlarmKind, ClusterConditions, QueryReply};
use oarlock_types::{Command, MemberId, Query};
use tonic::{Request, Status};

/// Metadata that etcdctl and etcd's library for Go send with every call.
const ETCD_CLIENT: &str = "client-api-version";

/// Lists, raises or disarms alarms. Returns the alarms that the request was about.
pub(super) async fn serve(
    door: &EtcdDoor,
    client: &EtcdCaller,
    request: &AlarmRequest,
) -> Result<Vec<AlarmMember>, Status> {
    let node = MemberId(request.member_id);
    // Unknown numbers in the request count as the alarm `NONE` and the action `GET`.
    let kind = kind(request.alarm());
    let raised = conditions(door, client).await?.alarms;
    match request.action() {
        AlarmAction::Get => {
            let own = own_alarm(&door.member_status(client).await?);
            let mut all: Vec<Alarm> = raised.into_iter().chain(own).collect();
            all.sort();
            all.dedup();
            all.retain(|alarm| kind.is_none_or(|kind| alarm.kind == kind));
            Ok(all.into_iter().map(alarm_to_proto).collect())
        }
        AlarmAction::Activate => {
            let Some(kind) = kind else { return Ok(Vec::new()) };
            set(door, client, Alarm { node, kind }, true).await
        }
        AlarmAction::Deactivate => match kind.map(|kind| Alarm { node, kind }) {
            Some(alarm) if raised.contains(&alarm) => set(door, client, alarm, false).await,
            Some(_) | None => Ok(Vec::new()),
        },
    }
}

/// Refuses to end the freeze of a way back for anybody but `oarlock`. People on call answer any alarm with `etcdctl alarm
/// disarm`, and the export would then lack the later writes.
pub(super) fn protect_freeze(request: &Request<AlarmRequest>) -> Result<(), Status> {
    let message = request.get_ref();
    let alarm = kind(message.alarm()).map(|kind| Alarm { node: MemberId(message.member_id), kind });
    let ends_freeze = message.action() == AlarmAction::Deactivate && alarm == Some(Alarm::FREEZE);
    if ends_freeze && !request.metadata().contains_key(oarlock_proto::ETCD_MOVE_HEADER) {
        return Err(Status::failed_precondition(
            "etcdserver: this alarm freezes the cluster for a move to etcd or ZooKeeper. To give up that move, run \
             `oarlock etcd freeze --oarlock --undo`",
        ));
    }
    Ok(())
}

/// Returns all alarms in the format of etcd's status.
pub(super) fn texts(node: &MemberStatus) -> Vec<String> {
    let all = node.conditions.alarms.iter().copied().chain(own_alarm(node));
    let mut texts: Vec<String> = all
        .map(|alarm| {
            let AlarmMember { member_id, .. } = alarm_to_proto(alarm);
            format!("memberID:{member_id} alarm:{} ", kind_to_proto(alarm.kind).as_str_name())
        })
        .collect();
    texts.sort();
    texts.dedup();
    texts
}

/// Returns the alarm that the member reports of itself, if it is short of space.
fn own_alarm(node: &MemberStatus) -> Option<Alarm> {
    node.is_full.then_some(Alarm { node: node.node, kind: AlarmKind::NoSpace })
}

async fn conditions(door: &EtcdDoor, client: &EtcdCaller) -> Result<ClusterConditions, Status> {
    match door.read(client, Query::Conditions, Consistency::Linearizable).await? {
        MemberReply::Answer { answer: QueryReply::Conditions(conditions), .. } => Ok(conditions),
        other => Err(errors::unexpected(&other)),
    }
}

async fn set(
    door: &EtcdDoor,
    client: &EtcdCaller,
    alarm: Alarm,
    raised: bool,
) -> Result<Vec<AlarmMember>, Status> {
    let command = Command::SetAlarm { alarm, raised };
    door.ask(client, MemberRequest::Write(WriteRequest::of(command))).await?;
    Ok(vec![alarm_to_proto(alarm)])
}

fn alarm_to_proto(alarm: Alarm) -> AlarmMember {
    AlarmMember { member_id: alarm.node.get(), alarm: kind_to_proto(alarm.kind).into() }
}

fn kind_to_proto(kind: AlarmKind) -> AlarmType {
    match kind {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
    }
}

fn kind(alarm: AlarmType) -> Option<AlarmKind> {
    match alarm {
        AlarmType::None => None,
        AlarmType::Nospace => Some(AlarmKind::NoSpace),
        AlarmType::Corrupt => Some(AlarmKind::Corrupt),
    }
}

/// Notes that operators may return to an earlier release, as etcd does before its programs are replaced. The note keeps
/// the release level from rising.
pub(super) async fn downgrade(
    door: &EtcdDoor,
    client: &EtcdCaller,
    version: EtcdVersion,
    request: &Request<DowngradeRequest>,
) -> Result<(), Status> {
    let is_of_etcd = request.metadata().contains_key(ETCD_CLIENT);
    let request = request.get_ref();
    let target = match request.action() {
        DowngradeAction::Validate | DowngradeAction::Enable => Some(target(&request.version)?),
        DowngradeAction::Cancel => None,
    };
    let current = conditions(door, client).await?.downgrade_to;
    if let Some(target) = target {
        check_target(version, target)?;
        if !current.is_empty() {
            return Err(errors::DOWNGRADE_IN_PROCESS.into());
        }
    }
    // Users of etcd's tools mean the release before the running one. `oarlock upgrade hold` sends the same request to
    // prepare the next upgrade, and explains the result itself.
    if is_of_etcd && request.action() == DowngradeAction::Enable {
        refuse_late_downgrade(&door.member_status(client).await?.upgrade)?;
    }
    let noted = match request.action() {
        DowngradeAction::Validate => return Ok(()),
        DowngradeAction::Enable => target.map(|target| target.to_string()).unwrap_or_default(),
        // As in etcd, this succeeds even if there is nothing to cancel.
        DowngradeAction::Cancel if current.is_empty() => return Ok(()),
        DowngradeAction::Cancel => String::new(),
    };
    let command = Command::SetDowngrade { target: noted };
    door.ask(client, MemberRequest::Write(WriteRequest::of(command))).await.map(drop)
}

fn refuse_late_downgrade(upgrade: &UpgradeStatus) -> Result<(), Status> {
    if upgrade.level < upgrade.known {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "etcdserver: the release level has risen to {}, so members cannot return to a release with a lower one. To \
         keep the way back open for the next upgrade, run `oarlock upgrade hold`",
        upgrade.level.get()
    )))
}

/// Parses a version. The patch number may be missing and is ignored.
fn target(text: &str) -> Result<EtcdVersion, Status> {
    let version = EtcdVersion::parse(text).or_else(|| EtcdVersion::parse(&format!("{text}.0")));
    version.map(EtcdVersion::of_cluster).ok_or_else(|| errors::WRONG_DOWNGRADE_VERSION_FORMAT.into())
}

/// Checks that the target is the minor release before this one.
fn check_target(version: EtcdVersion, target: EtcdVersion) -> Result<(), Status> {
    let is_before = target.major == version.major && Some(target.minor) == version.minor.checked_sub(1);
    if is_before { Ok(()) } else { Err(errors::INVALID_DOWNGRADE_TARGET_VERSION.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_is_full_shows_an_alarm_of_its_own() {
        let corrupt = Alarm { node: MemberId(7), kind: AlarmKind::Corrupt };
        let conditions = ClusterConditions { alarms: vec![corrupt], ..ClusterConditions::default() };
        let mut node = MemberStatus { node: MemberId(3), conditions, ..MemberStatus::default() };
        assert_eq!(texts(&node), ["memberID:7 alarm:CORRUPT "]);
        node.is_full = true;
        assert_eq!(texts(&node), ["memberID:3 alarm:NOSPACE ", "memberID:7 alarm:CORRUPT "]);
    }

    #[test]
    fn only_the_release_before_can_be_returned_to() {
        let version = EtcdVersion::parse("3.6.14").expect("good");
        for good in ["3.5", "3.5.0", "3.5.9"] {
            assert!(target(good).and_then(|target| check_target(version, target)).is_ok(), "{good}");
        }
        for (bad, text) in [
            ("3.6", "etcdserver: invalid downgrade target version"),
            ("3.4", "etcdserver: invalid downgrade target version"),
            ("2.5", "etcdserver: invalid downgrade target version"),
            ("x", "etcdserver: wrong downgrade target version format"),
            ("", "etcdserver: wrong downgrade target version format"),
        ] {
            let refused = target(bad).and_then(|target| check_target(version, target)).expect_err(bad);
            assert_eq!(refused.message(), text, "{bad}");
        }
    }
}
