//! Stored alarms, and an announced downgrade. The state machine does not react to them.

use crate::codec::damaged;
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{Alarm, AlarmKind, ClusterConditions, Rejection};
use oarlock_types::ids::MemberId;
use oarlock_types::limits;
use std::ops::ControlFlow;

/// Maximum bytes of the name of a release.
const RELEASE_BYTES_MAX: usize = 64;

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

/// Loads all alarms and the announced release.
pub(crate) fn all(view: &dyn View) -> ClusterConditions {
    let (from, to) = keys::ALARM_SPAN;
    let mut alarms = Vec::new();
    view.scan(from, to, false, &mut |key, _| {
        alarms.push(decode(key));
        ControlFlow::Continue(())
    });
    let target = view.get(keys::DOWNGRADE).unwrap_or_default();
    ClusterConditions { alarms, downgrade_to: String::from_utf8_lossy(&target).into_owned() }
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
            ClusterConditions { alarms: vec![second], downgrade_to: String::new() }
        );
    }
}
