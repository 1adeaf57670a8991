//! Random handlers, and the changes that deployments make to them.

use crate::shops::launcher::{HandlerVersions, ShopStep};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Business effects of an order. No handler has one of them twice.
const ACTIONS: [&str; 7] = ["pay", "check", "reserve", "ship", "invoice", "notify", "reward"];
const STEPS_MAX: usize = 4;

/// Backend of a step, and the first part of its path.
pub(super) type StepKind = (&'static str, &'static str);

/// Creates the handlers of one shop.
pub(super) struct HandlerGenerator {
    kinds: Vec<StepKind>,
    /// Number of steps so far. Each has a path of its own, which identifies it in a journal.
    revisions: u32,
    /// Highest version so far.
    version: u32,
}

impl HandlerGenerator {
    pub(super) fn new(kinds: Vec<StepKind>) -> Self {
        Self { kinds, revisions: 0, version: 1 }
    }

    fn step(&mut self, (backend, kind): StepKind, action: &str) -> ShopStep {
        self.revisions += 1;
        ShopStep { backend, path: format!("/{kind}/{action}/{}", self.revisions) }
    }

    fn random_step(&mut self, random: &mut StdRng, action: &str) -> ShopStep {
        let kind = *self.kinds.choose(random).expect("there are backends");
        self.step(kind, action)
    }

    /// Returns version 1, with three random steps.
    pub(super) fn first(&mut self, random: &mut StdRng) -> HandlerVersions {
        [(1, ACTIONS[..3].iter().map(|action| self.random_step(random, action)).collect())].into()
    }

    /// Returns version 1, with one step of each kind, for a run that never changes it.
    pub(super) fn with_all_kinds(&mut self) -> HandlerVersions {
        let kinds = self.kinds.clone().into_iter().zip(ACTIONS);
        [(1, kinds.map(|(kind, action)| self.step(kind, action)).collect())].into()
    }

    /// Changes the highest version of a handler. Returns the name of the change, and the versions to deploy.
    pub(super) fn change(
        &mut self,
        random: &mut StdRng,
        current: &HandlerVersions,
        has_new_version: bool,
    ) -> (&'static str, HandlerVersions) {
        let (&version, steps) = current.last_key_value().expect("there is a version");
        let mut changed = steps.clone();
        let name = self.change_steps(random, &mut changed);

        let mut next = current.clone();
        if has_new_version {
            // Half of the deployments keep the previous version, as the guide advises.
            let keeps_previous = random.random();
            next.retain(|number, _| keeps_previous && *number == version);
            self.version += 1;
            next.insert(self.version, changed);
        } else {
            next.insert(version, changed);
        }
        (name, next)
    }

    fn change_steps(&mut self, random: &mut StdRng, steps: &mut Vec<ShopStep>) -> &'static str {
        let action = |step: &ShopStep| step.path.split('/').nth(2).expect("an action").to_owned();
        let length = steps.len();
        let index = random.random_range(0..length);

        match random.random_range(0..4) {
            0 if length > 1 => {
                steps.remove(index);
                "remove a step"
            }
            1 if length > 1 => {
                steps.swap(index, (index + random.random_range(1..length)) % length);
                "swap two steps"
            }
            0..=2 if length < STEPS_MAX => {
                let missing = ACTIONS.iter().find(|name| steps.iter().all(|step| action(step) != **name));
                let step = self.random_step(random, missing.expect("there are more actions than steps"));
                steps.insert(random.random_range(0..=length), step);
                "insert a step"
            }
            _ => {
                steps[index] = self.random_step(random, &action(&steps[index]));
                "change a step"
            }
        }
    }
}

/// Returns whether an agent notices when one program of the first protocol replaces the other under a running request.
/// It compares only the previous step, so no step may be equal after one that differs.
pub(super) fn is_noticed_in_first_protocol(before: &[ShopStep], after: &[ShopStep]) -> bool {
    before.iter().zip(after).skip_while(|(old, new)| old == new).all(|(old, new)| old != new)
}

/// Describes versions in one line.
pub(super) fn describe(versions: &HandlerVersions) -> String {
    let describe_step = |step: &ShopStep| format!("{}:{}", step.backend, step.path);
    let describe_version = |(version, steps): (&u32, &Vec<ShopStep>)| {
        format!("version {version} [{}]", steps.iter().map(describe_step).collect::<Vec<_>>().join(" "))
    };
    versions.iter().map(describe_version).collect::<Vec<_>>().join(", ")
}
