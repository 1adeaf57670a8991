//! Draws scripts from seeds, and shrinks those that fail.

use super::model::{ClusterModel, ModelMemberState};
use super::script::{ClusterSetup, MistakeScript, OperatorStep, StepKind};
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

/// Length of a generated script.
pub(super) const STEPS: usize = 12;
/// Factor by which a seed prefers some kinds of steps. With equal weights, three given kinds would hardly ever meet.
const FAVOURED: u32 = 10;

/// Limits of the generated scripts.
pub(super) struct ScriptGenerator<'a> {
    pub(super) without: &'a [StepKind],
    pub(super) has_old_program: bool,
}

impl ScriptGenerator<'_> {
    /// Returns the script of a seed. It is shorter than [`STEPS`] only if `without` leaves no possible step.
    pub(super) fn script(&self, seed: u64) -> MistakeScript {
        let mut rng = StdRng::seed_from_u64(seed);
        let setup = self.setup(seed, &mut rng);
        let kinds = StepKind::value_variants().iter().filter(|kind| !self.without.contains(kind));
        let factors =
            Vec::from_iter(kinds.map(|&kind| (kind, if rng.random_ratio(1, 3) { FAVOURED } else { 1 })));

        let mut model = ClusterModel::new(setup);
        let mut steps = Vec::new();
        while steps.len() < STEPS {
            let Some(step) = draw_step(&model, &factors, &steps, &mut rng) else { break };
            model = model.after(step).expect("only possible steps are drawn");
            steps.push(step);
        }
        MistakeScript { setup, steps }
    }

    fn setup(&self, seed: u64, rng: &mut StdRng) -> ClusterSetup {
        let voters = *[1, 3, 3, 3, 3, 5].choose(rng).expect("the list is not empty");
        let has_second_site = rng.random_ratio(1, 3);
        let old_members = if rng.random_ratio(1, 5) { rng.random_range(1..=voters) } else { 0 };
        ClusterSetup {
            voters,
            has_second_site,
            has_tls: seed.is_multiple_of(3),
            old_members: if self.has_old_program { old_members } else { 0 },
        }
    }
}

fn draw_step(
    model: &ClusterModel,
    factors: &[(StepKind, u32)],
    earlier: &[OperatorStep],
    rng: &mut StdRng,
) -> Option<OperatorStep> {
    // Steps interact most if they concern the same member.
    let recent = Vec::from_iter(
        earlier.iter().rev().take(2).filter(|step| step.kind.takes_member()).map(|step| step.member),
    );
    let member_weight = |step: &OperatorStep| if recent.contains(&step.member) { 4 } else { 1 };

    let mut candidates = Vec::new();
    for &(kind, factor) in factors {
        let is_possible = |step: &OperatorStep| earlier.last() != Some(step) && model.after(*step).is_some();
        let possible = Vec::from_iter(kind.steps().filter(is_possible));
        if let Ok(&step) = possible.choose_weighted(rng, member_weight) {
            let repeats = earlier.iter().filter(|step| step.kind == kind).count();
            candidates.push((step, f64::from(weight(model, kind, factor)) / (1 + repeats) as f64));
        }
    }
    candidates.choose_weighted(rng, |(_, weight)| *weight).ok().map(|(step, _)| *step)
}

fn weight(model: &ClusterModel, kind: StepKind, factor: u32) -> u32 {
    use StepKind::*;
    let size = model.voters().len() + model.in_state(&[ModelMemberState::Announced]).len();
    match kind {
        // Most slips need three voters, and more than five only cost processor time.
        Add if size < 3 => 8 * FAVOURED,
        Add | Announce if size > 5 => 0,
        // These end what another step has begun, so every seed needs them.
        Start | Heal | Return => 2 * FAVOURED,
        Repair => 3 * FAVOURED,
        // These are seldom possible.
        Restore | ForceFormer | Revive | Failover | Upgrade => FAVOURED + 2 * factor,
        // These have several variants.
        Force | ForceTemplate | ForceInOutage | Twin | Copy | CopyOthers => factor,
        // These change the conditions of later steps.
        Save | Kill | Isolate | DropFlags => 4 + 2 * factor,
        _ => 2 * factor,
    }
}

/// Returns the script without the steps that are impossible at their place.
pub(super) fn possible_part(mut script: MistakeScript) -> MistakeScript {
    let mut model = ClusterModel::new(script.setup);
    script.steps.retain(|&step| model.after(step).map(|next| model = next).is_some());
    script
}

/// Removes steps and features of the cluster as long as the script still fails.
pub(super) fn shrink(
    mut script: MistakeScript,
    mut fails: impl FnMut(&MistakeScript) -> bool,
) -> MistakeScript {
    let mut tried = vec![script.clone()];
    while let Some(candidate) =
        simplifications(&script).into_iter().find(|candidate| !tried.contains(candidate))
    {
        if fails(&candidate) {
            script = candidate.clone();
        }
        tried.push(candidate);
    }
    script
}

/// Returns simpler scripts, with the largest cuts first.
fn simplifications(script: &MistakeScript) -> Vec<MistakeScript> {
    let mut simpler = Vec::new();
    let count = script.steps.len();
    for length in [count / 2, count / 4, 1].map(|length| length.max(1)) {
        for start in (0..count).step_by(length).rev() {
            let mut shorter = script.clone();
            shorter.steps.drain(start..count.min(start + length));
            simpler.push(shorter);
        }
    }

    let setups = [
        ClusterSetup { has_tls: false, ..script.setup },
        ClusterSetup { has_second_site: false, ..script.setup },
        ClusterSetup { old_members: 0, ..script.setup },
        ClusterSetup { voters: script.setup.voters.min(3), ..script.setup },
    ];
    simpler.extend(setups.map(|setup| MistakeScript { setup, steps: script.steps.clone() }));
    simpler.into_iter().map(possible_part).collect()
}
