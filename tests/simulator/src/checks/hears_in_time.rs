//! Checks that a client that can reach a healthy majority soon learns of each change that concerns it, while its own
//! member is still sick. The grant of a lock to a waiter is such a change.
//!
//! Source: a member of Oarlock 0.5.0 whose disk hung confirmed keep-alives and delivered no events. Two leaders of one
//! election ran, and queues of locks stood still.

use super::{Checked, Violation};
use crate::history::Time;

/// A change that a client must learn of.
#[derive(Clone, Debug)]
pub struct ChangeNotice {
    /// Description of the client and the change.
    pub what: String,
    /// Time from which the delay counts. It is that of the change, unless no member could tell the client then.
    pub since: Time,
    /// Time at which the client learned of the change.
    pub heard: Option<Time>,
}

/// Checks the notices at the time `now`.
///
/// # Errors
/// If a client took longer than `bound` to learn of a change, or has waited for longer.
pub fn check(notices: &[ChangeNotice], bound: Time, now: Time) -> Checked {
    match notices.iter().find(|notice| notice.heard.unwrap_or(now) > notice.since + bound) {
        Some(late) => Err(Violation::new("hears_in_time", format!("{late:?} is late at {now}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_or_missing_notice_is_found() {
        let notice = |heard| [ChangeNotice { what: String::new(), since: 10, heard }];
        assert!(check(&notice(Some(15)), 5, 100).is_ok());
        assert!(check(&notice(Some(16)), 5, 100).is_err());
        assert!(check(&notice(None), 5, 15).is_ok(), "there is still time");
        assert!(check(&notice(None), 5, 16).is_err());
    }
}
