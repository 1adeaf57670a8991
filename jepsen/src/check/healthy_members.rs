//! Checks that a healthy member never stops for good, with exit code 4, and never rebuilds its state.
//!
//! A member is healthy until the test damages its files, or its disk drops pages after a failed sync. Power cuts, full
//! disks and failed writes leave it healthy. The check `exits` allows every exit during some of those faults, and the
//! comparison of digests at the end does not show a state that was replaced before.

use oarlock_faults::check::{Anomaly, CheckVerdict, HistoryCheck};
use oarlock_faults::history::History;
use std::collections::BTreeSet;

/// Judges the members that have distrusted their own data.
#[derive(Clone, Copy, Debug, Default)]
pub struct HealthyMembers;

const NAME: &str = "healthy_members";

/// Name of the note that a member's disk is damaged from now on.
pub const DISK_DAMAGED: &str = "disk-damaged";
/// Name of the note that a member has rebuilt its state at some earlier time.
pub const REBUILT: &str = "rebuilt";
/// Name of the note that a member has stopped for good at some earlier time.
pub const STOPPED_FOR_GOOD: &str = "stopped-for-good";

impl HistoryCheck for HealthyMembers {
    fn name(&self) -> &'static str {
        NAME
    }

    fn judge(&self, history: &History) -> CheckVerdict {
        let mut damaged = BTreeSet::new();
        let mut mistakes = BTreeSet::new();
        for note in &history.notes {
            let node = note.what["node"].as_str().unwrap_or("a member");
            let mistake = match note.name.as_str() {
                DISK_DAMAGED => {
                    damaged.insert(node);
                    continue;
                }
                REBUILT => "rebuilt its state",
                STOPPED_FOR_GOOD => "stopped for good",
                "exit" if note.what["code"] == 4 => "stopped for good",
                _ => continue,
            };
            if !damaged.contains(node) {
                mistakes.insert(format!("{node} {mistake}, although nothing had damaged its disk"));
            }
        }
        let summary =
            format!("{} times a healthy member stopped for good or rebuilt its state", mistakes.len());
        CheckVerdict::of(NAME, summary, mistakes.into_iter().map(|what| Anomaly::new(what, [])).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_faults::check::Judgement;
    use oarlock_faults::history::{Journal, Note};
    use oarlock_faults::testing::{HistoryBuilder, header};
    use serde_json::json;

    fn judgement(notes: &[(&str, &str)], code: i32) -> Judgement {
        let mut history = HistoryBuilder::of("register").history();
        for &(name, node) in notes {
            let what = json!({ "node": node, "code": code, "expected": true });
            history.notes.push(Note { name: name.into(), at: 1, what });
        }
        HealthyMembers.judge(&history).judgement
    }

    #[test]
    fn only_a_member_that_was_damaged_before_may_distrust_its_data() {
        for name in [REBUILT, STOPPED_FOR_GOOD, "exit"] {
            assert_eq!(judgement(&[(DISK_DAMAGED, "n1"), (name, "n1")], 4), Judgement::Valid);
            assert_eq!(judgement(&[(DISK_DAMAGED, "n1"), (name, "n2")], 4), Judgement::Invalid);
            assert_eq!(judgement(&[(name, "n1"), (DISK_DAMAGED, "n1")], 4), Judgement::Invalid);
        }
    }

    #[test]
    fn notes_are_not_read_as_faults() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let journal = Journal::create(file.path(), &header()).expect("it is writable");
        let names = [
            DISK_DAMAGED,
            REBUILT,
            STOPPED_FOR_GOOD,
            crate::check::damaged_members::NOTE,
            crate::run::ELECTION,
        ];
        names.iter().for_each(|name| journal.note(name, json!({})));
        journal.flush().expect("it is writable");
        assert_eq!(History::read(file.path()).expect("it was just written").notes.len(), names.len());
    }

    #[test]
    fn other_exits_are_left_to_their_own_check() {
        assert_eq!(judgement(&[("exit", "n1")], 1), Judgement::Valid);
    }
}
