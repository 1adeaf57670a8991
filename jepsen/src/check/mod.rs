//! Checks that a history keeps Oarlock's promises, with one promise per file and tests that break it. Promises that any
//! store could make are in [`oarlock_faults::check`].

use oarlock_faults::check::HistoryCheck;

pub mod agreement;
pub mod damaged_members;
pub mod errors;
pub mod healthy_members;
pub mod ledgers;
pub mod lock;
pub mod once;
pub mod owners;
pub mod restore;
pub mod revision_order;
pub mod secure;
pub mod session;
pub mod upgrade;
pub mod watch;

/// Returns all checks, including those for any store.
pub fn all() -> Vec<Box<dyn HistoryCheck>> {
    let mut all = oarlock_faults::check::all();
    all.extend([
        Box::new(errors::Errors) as Box<dyn HistoryCheck>,
        Box::new(agreement::Agreement),
        Box::new(damaged_members::DamagedMembers),
        Box::new(healthy_members::HealthyMembers),
        Box::new(lock::Lock),
        Box::new(owners::Owners),
        Box::new(once::Once),
        Box::new(ledgers::Ledgers),
        Box::new(revision_order::RevisionOrder),
        Box::new(watch::Watch),
        Box::new(session::SessionCheck::default()),
        Box::new(restore::Restore),
        Box::new(upgrade::Upgrade),
        Box::new(secure::Secure),
    ]);
    all
}

/// Returns the check with this name.
pub fn by_name(name: &str) -> Option<Box<dyn HistoryCheck>> {
    all().into_iter().find(|check| check.name() == name)
}
