//! Checks that a long fault costs no client its session, and that only the members that it has struck send their
//! clients away. When all members lag alike, none may.
//!
//! Source: Oarlock's own design. A rule against half-alive members that compared with the commit index would make a
//! busy cluster drop all its sessions.

use super::session_not_early::Expiry;
use super::{Checked, Violation};
use crate::history::Time;
use oarlock_node::shell::handle::MemberFreshness;

const CHECK: &str = "clients_kept";

/// Checks the expiries of a run in which all clients keep their sessions alive.
///
/// # Errors
/// If a session has expired.
pub fn check_sessions(expiries: &[Expiry]) -> Checked {
    match expiries.first() {
        Some(expiry) => Err(Violation::new(CHECK, format!("a client has lost its session: {expiry:?}"))),
        None => Ok(()),
    }
}

/// Checks the changes of a member's freshness, each with its time.
///
/// # Errors
/// If the member had a freshness that is not `allowed`.
pub fn check_member(
    member: u64,
    changes: &[(Time, MemberFreshness)],
    allowed: &[MemberFreshness],
) -> Checked {
    match changes.iter().find(|(_, freshness)| !allowed.contains(freshness)) {
        Some((at, freshness)) => {
            let what = format!("member {member} sent clients away at {at}, as {freshness:?}: {changes:?}");
            Err(Violation::new(CHECK, what))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use MemberFreshness::{Behind, Current, Leaderless};

    #[test]
    fn a_lost_session_and_a_moment_behind_are_found() {
        assert!(check_sessions(&[]).is_ok());
        assert!(check_sessions(&[Expiry { session: 1, decided: 5 }]).is_err());
        assert!(check_member(1, &[(5, Leaderless), (6, Current)], &[Current, Leaderless]).is_ok());
        assert!(check_member(1, &[(5, Behind), (6, Current)], &[Current, Leaderless]).is_err());
    }
}
