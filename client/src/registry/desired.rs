//! Desired record of an instance, combined from its own state, its checks and overrides. Pure code without clock or
//! network.

use super::check::CheckResult;
use oarlock_proto::registry::{Health, Instance};

/// Desired state of a registration, which its task has to write to the cluster.
#[derive(Clone, Debug)]
pub(super) struct DesiredRegistration {
    /// Number of changes that callers wait for.
    pub(super) number: u64,
    /// Record of the instance, with the health that it reports itself.
    pub(super) record: Instance,
    /// Latest result of each check.
    pub(super) checks: Vec<CheckResult>,
    /// Health that an operator or another program has set. It overrides the instance's own.
    pub(super) health_override: Option<CheckResult>,
    /// True if the client shuts down, so that the instance is at best `draining`.
    pub(super) is_shutting_down: bool,
    /// True if the task must deregister the instance and end.
    pub(super) leave: bool,
}

impl DesiredRegistration {
    pub(super) fn new(record: Instance, checks: usize) -> Self {
        let unknown = CheckResult::new(Health::Critical, "not checked yet");
        Self {
            number: 1,
            record,
            checks: vec![unknown; checks],
            health_override: None,
            is_shutting_down: false,
            leave: false,
        }
    }

    /// Begins with the worst result of an earlier registration's checks, and with its override.
    pub(super) fn inherit_health(&mut self, earlier: Self) {
        let worst = earlier.checks.into_iter().max_by_key(|result| result.health);
        self.checks.fill(worst.unwrap_or_else(|| CheckResult::new(Health::Passing, "")));
        self.health_override = earlier.health_override;
    }

    /// Returns the record to write: with the worst health of all sources, and the reason that belongs to it.
    pub(super) fn record(&self) -> Instance {
        let own = CheckResult::new(self.record.health, self.record.health_reason.clone());
        let shutdown =
            self.is_shutting_down.then(|| CheckResult::new(Health::Draining, "it is shutting down"));
        let mut worst = &own;
        for result in self.health_override.iter().chain(&self.checks).chain(&shutdown) {
            if result.health > worst.health {
                worst = result;
            }
        }
        Instance { health: worst.health, health_reason: worst.reason.clone(), ..self.record.clone() }
    }

    /// Uses the health in a record that another client has written as an override. A passing health ends an earlier
    /// override.
    pub(super) fn override_health(&mut self, foreign: CheckResult) {
        self.health_override = (foreign.health != Health::Passing).then_some(foreign);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(health: Health, reason: &str) -> Instance {
        Instance { health, health_reason: reason.into(), ..Instance::new("a", 1) }
    }

    fn stands(desired: &DesiredRegistration) -> (Health, String) {
        let record = desired.record();
        (record.health, record.health_reason)
    }

    #[test]
    fn the_worst_word_counts() {
        let mut desired = DesiredRegistration::new(Instance::new("a", 1), 2);
        assert_eq!(stands(&desired), (Health::Critical, "not checked yet".into()));
        desired.checks =
            vec![CheckResult::new(Health::Passing, ""), CheckResult::new(Health::Warning, "slow")];
        assert_eq!(stands(&desired), (Health::Warning, "slow".into()));
        desired.record = with(Health::Draining, "deploy");
        assert_eq!(stands(&desired), (Health::Draining, "deploy".into()));
        desired.checks[0] = CheckResult::new(Health::Critical, "down");
        assert_eq!(stands(&desired), (Health::Critical, "down".into()));
    }

    #[test]
    fn an_imposed_state_stays_until_it_is_taken_back() {
        let mut desired = DesiredRegistration::new(Instance::new("a", 1), 0);
        desired.override_health(CheckResult::new(Health::Draining, "maintenance"));
        desired.record.weight = 7;
        assert_eq!(stands(&desired), (Health::Draining, "maintenance".into()));
        desired.override_health(CheckResult::new(Health::Passing, ""));
        assert_eq!(stands(&desired).0, Health::Passing);
        desired.record = with(Health::Critical, "own word");
        desired.override_health(CheckResult::new(Health::Passing, ""));
        assert_eq!(stands(&desired).0, Health::Critical, "nobody makes an instance better than it says");
    }
}
