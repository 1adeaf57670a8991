//! Stored alarms, an announced downgrade, and the commands that a frozen state admits.

use crate::codec::damaged;
use crate::entry::overlay::EntryOverlay;
use crate::view::View;
use crate::{etcd_move, keys};
use bytes::Bytes;
use oarlock_types::auth::AuthOp;
use oarlock_types::command::{Alarm, AlarmKind, ClusterConditions, Command, FreezeCause, Rejection};
use oarlock_types::ids::MemberId;
use oarlock_types::limits;
use std::ops::ControlFlow;

/// Maximum bytes of the name of a release.
const RELEASE_BYTES_MAX: usize = 64;

/// Rejects a command that would change frozen data.
pub(crate) fn admit_frozen(cause: FreezeCause, command: &Command) -> Result<(), Rejection> {
    let is_admitted = match command {
        // Members keep running, sessions stay alive, and an operator can log in to end the freeze.
        Command::PublishMember { .. }
        | Command::UpdateMember { .. }
        | Command::Invitation(_)
        | Command::Site(_)
        | Command::SetDowngrade { .. }
        | Command::RaiseReleaseLevel { .. }
        | Command::CheckDigest { .. }
        | Command::TouchSessions { .. }
        | Command::SetAlarm { .. }
        | Command::Auth(AuthOp::DrawKey { .. }) => true,
        // Users take no revisions, so an operator can prepare them for the switch.
        Command::EtcdMove(_) | Command::Auth(_) => cause == FreezeCause::FollowsEtcd,
        Command::Txn(_)
        | Command::Tree(_)
        | Command::ZooKeeper(_)
        | Command::Lock(_)
        | Command::Pool(_)
        | Command::Quota(_)
        | Command::Compact { .. }
        | Command::OpenSession(_)
        | Command::CloseSession { .. }
        | Command::ExpireSessions { .. } => false,
    };
    if is_admitted { Ok(()) } else { Err(Rejection::Frozen(cause)) }
}

/// Raises or clears an alarm.
pub(crate) fn set_alarm(overlay: &mut EntryOverlay<'_>, alarm: Alarm, raised: bool) -> ClusterConditions {
    let key = keys::alarm(alarm.node, alarm.kind as u8);
    if raised {
        overlay.put(key, Bytes::new());
    } else if overlay.get(&key).is_some() {
        overlay.delete(key);
    }
    all(overlay)
}

/// Clears the alarms of a member.
pub(crate) fn clear_alarms_of(overlay: &mut EntryOverlay<'_>, node: MemberId) {
    for alarm in all(overlay).alarms.into_iter().filter(|alarm| alarm.node == node) {
        overlay.delete(keys::alarm(node, alarm.kind as u8));
    }
}

/// Deletes the alarms of all checked exports.
pub(crate) fn clear_export_alarms(overlay: &mut EntryOverlay<'_>) {
    for alarm in all(overlay).alarms.into_iter().filter(|alarm| Alarm::is_of_export(alarm.node.get())) {
        overlay.delete(keys::alarm(alarm.node, alarm.kind as u8));
    }
}

/// Stores or deletes the announced release.
pub(crate) fn set_downgrade(
    overlay: &mut EntryOverlay<'_>,
    target: &str,
) -> Result<ClusterConditions, Rejection> {
    limits::check_limit("bytes of the release", target.len(), RELEASE_BYTES_MAX)?;
    let key = Bytes::from_static(keys::DOWNGRADE);
    if !target.is_empty() {
        overlay.put(key, Bytes::copy_from_slice(target.as_bytes()));
    } else if overlay.get(&key).is_some() {
        overlay.delete(key);
    }
    Ok(all(overlay))
}

/// Loads all conditions.
pub(crate) fn all(view: &dyn View) -> ClusterConditions {
    let (from, to) = keys::ALARM_SPAN;
    let mut alarms = Vec::new();
    view.scan(from, to, false, &mut |key, _| {
        alarms.push(decode(key));
        ControlFlow::Continue(())
    });
    let target = view.get(keys::DOWNGRADE).unwrap_or_default();
    let downgrade_to = String::from_utf8_lossy(&target).into_owned();
    ClusterConditions { alarms, downgrade_to, etcd_move: etcd_move::progress(view) }
}

fn decode(key: &[u8]) -> Alarm {
    let parsed = keys::parse_alarm(key).and_then(|(node, kind)| {
        let kind = AlarmKind::from_number(kind.into())?;
        Some(Alarm { node, kind })
    });
    parsed.unwrap_or_else(|| damaged("alarm", "its key names no member or no kind"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::counters::Counters;
    use crate::view::MemoryView;

    #[test]
    fn alarms_are_kept_until_they_are_lowered() {
        let view = MemoryView::default();
        let mut overlay = EntryOverlay::new(&view, Counters::FRESH);
        let first = Alarm { node: MemberId(1), kind: AlarmKind::Corrupt };
        let second = Alarm { node: MemberId(2), kind: AlarmKind::NoSpace };
        set_alarm(&mut overlay, second, true);
        set_alarm(&mut overlay, first, true);
        assert_eq!(set_alarm(&mut overlay, first, true).alarms, [first, second]);
        assert_eq!(set_alarm(&mut overlay, first, false).alarms, [second]);
        assert_eq!(set_alarm(&mut overlay, first, false).alarms, [second]);
        assert_eq!(set_downgrade(&mut overlay, "3.5.0").expect("short").downgrade_to, "3.5.0");
        assert!(set_downgrade(&mut overlay, &"3".repeat(65)).is_err());
        assert_eq!(
            set_downgrade(&mut overlay, "").expect("short"),
            ClusterConditions { alarms: vec![second], ..ClusterConditions::default() }
        );
    }
}
