//! Checks that a run was eventful enough for the other verdicts to mean something: operations of each kind succeeded,
//! and each kind of fault had an effect at least once. A run that fails this check proves nothing.
//!
//! Source: etcd's robustness tests, which demand a minimum rate before a fault and an effect of the fault
//! (tests/robustness/traffic/traffic.go, validate.go).

use super::{CheckVerdict, HistoryCheck, Judgement};
use crate::history::{FailureKind, FaultWindow, History, Operation};
use serde_json::Value;
use std::collections::BTreeMap;

/// Judges how many operations succeeded, and which faults had an effect.
#[derive(Clone, Copy, Debug)]
pub struct Activity {
    /// Minimum average number of successful operations per second.
    pub rate: u64,
    /// Minimum number of answered operations of each kind. Applies to kinds with at least twice as many requests.
    pub answers: u64,
}

impl Default for Activity {
    fn default() -> Self {
        Self { rate: 5, answers: 10 }
    }
}

const NAME: &str = "activity";

impl HistoryCheck for Activity {
    fn name(&self) -> &'static str {
        NAME
    }

    fn judge(&self, history: &History) -> CheckVerdict {
        let mut sorts: BTreeMap<&str, (u64, u64)> = BTreeMap::new(); // requested, answered
        for operation in &history.operations {
            let (asked, answered) = sorts.entry(&operation.f).or_default();
            *asked += 1;
            *answered += u64::from(is_answered(operation));
        }
        let succeeded = history.operations.iter().filter(|operation| operation.is_ok()).count() as u64;
        let least = history.header.seconds * self.rate;
        let mut missing = Vec::new();
        if succeeded < least.max(1) {
            missing.push(format!("{succeeded} operations succeeded, where {} are the least", least.max(1)));
        }
        for (f, (asked, answered)) in &sorts {
            if *answered < self.answers && *asked >= 2 * self.answers {
                missing.push(format!("{answered} of {asked} operations {f} were answered"));
            }
        }
        for nemesis in history.header.nemesis.iter().filter(|name| *name != "none") {
            if !history.faults.iter().any(|window| window.fault == *nemesis && has_struck(window)) {
                missing.push(format!("the fault {nemesis} did not strike"));
            }
        }
        let mut verdict = if missing.is_empty() {
            let faults = history.faults.len();
            CheckVerdict::valid(NAME, format!("{succeeded} operations succeeded under {faults} faults"))
        } else {
            CheckVerdict::unknown(NAME, format!("the run is invalid: {}", missing.join("; ")))
        };
        debug_assert!(verdict.judgement != Judgement::Invalid);
        for (f, (_, answered)) in sorts {
            verdict = verdict.count(&format!("{f} answered"), answered);
        }
        verdict.count("succeeded", succeeded).count("faults", history.faults.len() as u64)
    }
}

/// Returns whether the servers accepted or rejected the operation.
fn is_answered(operation: &Operation) -> bool {
    let is_rejected = |kind| kind == FailureKind::Rejected;
    operation.is_ok() || operation.failure.as_ref().is_some_and(|failure| is_rejected(failure.kind))
}

/// Returns whether a fault has counted anything that it did. A missing or empty effect proves nothing.
fn has_struck(window: &FaultWindow) -> bool {
    let Value::Object(counts) = &window.effect else { return false };
    counts.values().filter_map(Value::as_u64).any(|count| count > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::HistoryBuilder;
    use serde_json::json;

    fn story() -> HistoryBuilder {
        let mut story = HistoryBuilder::of("register");
        for number in 0..30 {
            story.ok("write", "a", json!({"value": number}), json!({}));
        }
        story.header().nemesis = vec!["kill".into(), "none".into()];
        story
    }

    fn judged(story: &HistoryBuilder) -> CheckVerdict {
        Activity::default().judge(&story.history())
    }

    fn judged_with(fault: &str, effect: Value) -> CheckVerdict {
        let mut story = story();
        story.fault(fault, 1, Some(2));
        let mut history = story.history();
        history.faults[0].effect = effect;
        Activity::default().judge(&history)
    }

    #[test]
    fn enough_operations_and_faults_pass() {
        let verdict = judged_with("kill", json!({"killed": 1}));
        assert_eq!((verdict.judgement, verdict.counts["write answered"]), (Judgement::Valid, 30));
    }

    #[test]
    fn a_fault_that_did_not_strike_makes_the_run_invalid() {
        let mut verdicts = vec![judged(&story()), judged_with("kill-leader", json!({"killed": 1}))];
        for effect in [Value::Null, json!({}), json!([]), json!({"killed": 0, "node": "n1"})] {
            verdicts.push(judged_with("kill", effect));
        }
        for verdict in verdicts {
            assert_eq!(verdict.judgement, Judgement::Unknown);
            assert!(verdict.summary.ends_with("the fault kill did not strike"), "{verdict:?}");
        }
    }

    #[test]
    fn too_few_answers_make_the_run_invalid() {
        let mut story = story();
        story.fault("kill", 1, Some(2));
        for _ in 0..20 {
            story.info("cas", "a", json!({"expected": 1, "new": 2}));
        }
        assert!(judged(&story).summary.contains("0 of 20 operations cas"));
        story.header().seconds = 100;
        assert!(judged(&story).summary.contains("500 are the least"));
    }
}
