//! Tests of the parts that need no server.

use super::clients::{ContenderHold, judge_holds};
use super::generate::{STEPS, ScriptGenerator, possible_part, shrink};
use super::model::ClusterModel;
use super::repair::quoted_command;
use super::script::{MistakeScript, StepKind};
use super::violation::{StatedLimit, ViolationKind};
use clap::ValueEnum;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

fn scripts(without: &[StepKind]) -> Vec<MistakeScript> {
    let generator = ScriptGenerator { without, has_old_program: true };
    (0..200).map(|seed| generator.script(seed)).collect()
}

fn parse(text: &str) -> MistakeScript {
    text.parse().expect("the script is valid")
}

fn model_after(script: &MistakeScript) -> Option<ClusterModel> {
    script.steps.iter().try_fold(ClusterModel::new(script.setup), |model, &step| model.after(step))
}

#[test]
fn a_seed_has_one_script_which_can_be_replayed() {
    for (script, again) in scripts(&[]).into_iter().zip(scripts(&[])) {
        assert_eq!(script.steps.len(), STEPS, "{script}");
        assert_eq!(possible_part(parse(&script.to_string())), again);
    }
}

#[test]
fn all_kinds_that_are_not_left_out_occur_in_many_orders() {
    let scripts = scripts(&[StepKind::Flip]);
    let pairs = scripts.iter().flat_map(|script| script.steps.windows(2));
    let pairs = BTreeSet::from_iter(pairs.map(|pair| (pair[0].kind, pair[1].kind)));
    assert!(pairs.len() > 400, "{}", pairs.len());
    for &kind in StepKind::value_variants() {
        assert_eq!(pairs.iter().any(|pair| pair.0 == kind), kind != StepKind::Flip, "{kind:?}");
    }
}

#[test]
fn every_script_can_be_closed_with_a_healthy_cluster() {
    for script in scripts(&[]) {
        let mut model = model_after(&script).expect("the script is possible");
        while let Some(step) = model.closing_step() {
            model = model.after(step).expect("the step is possible");
        }
        assert!(model.slip.is_none() && model.has_majority(), "{script}");
        assert_eq!(model.healthy(), model.joined(), "{script}");
    }
}

#[test]
fn a_second_mistake_is_impossible() {
    for text in [
        "empty n1; twin n2",
        "kill n1; empty n2",
        "revert n1; isolate n2",
        "kill n1; replace n2",
        "voters 1; empty n1",
    ] {
        assert!(model_after(&parse(text)).is_none(), "{text}");
    }
    assert!(model_after(&parse("empty n1; repair; twin n2 # one after the other")).is_some());
}

#[test]
fn wrong_statements_are_refused() {
    for text in ["kill", "kill n9", "heal n1", "voters 0", "explode"] {
        assert_eq!(text.parse::<MistakeScript>(), Err(format!("cannot understand `{text}`")));
    }
}

#[test]
fn limits_excuse_only_their_own_cases() {
    use {StatedLimit::*, ViolationKind::*};
    for (text, kind, expected) in [
        ("isolate n1; force-flag n1; heal", WrongClusterServes, Some(ForcedBesideMajority)),
        ("force-flag n1; isolate n1", WrongClusterServes, None),
        ("isolate n2; force-flag n2; heal", IntactMemberExits, None),
        ("isolate n1; empty n1", WrongClusterServes, Some(LoneFounder)),
        ("isolate n1; empty n1; heal", WrongClusterServes, None),
        ("force n3; revive", WrongClusterServes, None),
        ("force n3; move n3; revive", WrongClusterServes, Some(NoWitnessHeard)),
        ("kill n1; twin n2; kill n2; start n1", MemberLeftOut, Some(CopyCountsAsMove)),
        ("kill n1; twin n2; start n1; kill n2", MemberLeftOut, None),
        ("save; restore", HoldsOverlapAcrossRecovery, None),
        ("old-members 1; copy", IntactMemberExits, None),
    ] {
        let model = model_after(&parse(text)).expect("the script is possible");
        assert_eq!(model.excuse(&kind.at(0, "")), expected, "{text}");
    }
}

#[test]
fn shrinking_keeps_the_cause_and_what_it_needs() {
    let script = parse("voters 5; tls; kill n1; save; add n7; start n1; restore; twin n2; repair");
    let shortest = shrink(script, |script| script.steps.iter().any(|step| step.kind == StepKind::Restore));
    assert_eq!(shortest, parse("save; restore"));
}

#[test]
fn overlaps_and_falling_tokens_have_other_names_across_recoveries() {
    use ViolationKind::*;
    let start = Instant::now();
    let hold = |token, second, origin| {
        let from = start + Duration::from_secs(second);
        ContenderHold { token, from, until: from + Duration::from_secs(2), origin }
    };
    let judge =
        |later| Vec::from_iter(judge_holds(&[hold(5, 0, 0), later]).iter().map(|violation| violation.kind));

    assert_eq!(judge(hold(6, 3, 0)), []);
    assert_eq!(judge(hold(6, 1, 0)), [HoldsOverlap]);
    assert_eq!(judge(hold(5, 3, 0)), [TokenFalls]);
    assert_eq!(judge(hold(4, 1, 1)), [HoldsOverlapAcrossRecovery, TokenFallsAcrossRecovery]);
}

#[test]
fn commands_are_taken_from_advice() {
    let advice = "Run `oarlock member replace n2`, or else `oarlock member overrule --data-dir /d`.";
    assert_eq!(quoted_command(advice, "member replace").as_deref(), Some("member replace n2"));
    assert_eq!(quoted_command(advice, "member invite"), None);
}
