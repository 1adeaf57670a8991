//! Checks that a member with damaged files stops with a message, rebuilds its state, or agrees with the others. A
//! member whose directory was emptied must stop.
//!
//! Source: Ganesan et al., "Redundancy does not imply fault tolerance" (2017).

use crate::cluster::{LOGGED_AT_ABORT, LOGGED_AT_FINAL_STOP, LOGGED_AT_PANIC, LOGGED_AT_REFUSED_START};
use oarlock_faults::check::{Anomaly, CheckVerdict, HistoryCheck};
use oarlock_faults::history::History;
use serde::{Deserialize, Serialize};

/// Judges the starts of damaged members.
#[derive(Clone, Copy, Debug, Default)]
pub struct DamagedMembers;

const NAME: &str = "damaged_members";

/// Name of the note with a [`DamagedStart`].
pub const NOTE: &str = "damaged-start";
/// Description of the damage if the whole data directory was deleted.
pub const EMPTIED: &str = "an empty directory";

/// Start of a damaged member that reaches the others.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct DamagedStart {
    /// Name of the member.
    pub node: String,
    /// Description of the damage.
    pub damage: String,
    /// What the member did.
    pub reaction: ReactionToDamage,
}

/// What a damaged member did after its start.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReactionToDamage {
    /// The process ended.
    Stopped {
        /// Exit code; `None` after a signal.
        code: Option<i32>,
        /// The last lines of the log.
        last_words: String,
    },
    /// The member replaced its state, and then agreed.
    Rebuilt,
    /// The member served, and had the digest of another member at the same index.
    Agreed,
    /// The member neither stopped nor agreed in time.
    Undecided {
        /// The last lines of the log.
        last_words: String,
    },
}

impl DamagedStart {
    /// Describes what is wrong with the reaction, if anything.
    fn mistake(&self) -> Option<String> {
        match &self.reaction {
            ReactionToDamage::Stopped { code, last_words } => {
                let messages = [LOGGED_AT_REFUSED_START, LOGGED_AT_FINAL_STOP, LOGGED_AT_ABORT];
                let has_reason = messages.iter().any(|message| last_words.contains(message));
                let is_orderly = has_reason && *code != Some(0) && !last_words.contains(LOGGED_AT_PANIC);
                (!is_orderly).then(|| format!("crashed, or ended without a reason: {code:?}, {last_words}"))
            }
            ReactionToDamage::Rebuilt | ReactionToDamage::Agreed => {
                (self.damage == EMPTIED).then(|| "served although it had lost its votes".to_owned())
            }
            ReactionToDamage::Undecided { last_words } => {
                Some(format!("neither stopped nor agreed with the others: {last_words}"))
            }
        }
    }
}

impl HistoryCheck for DamagedMembers {
    fn name(&self) -> &'static str {
        NAME
    }

    fn judge(&self, history: &History) -> CheckVerdict {
        let mut anomalies = Vec::new();
        let mut stopped = 0;
        let mut rebuilt = 0;
        let mut agreed = 0;
        let mut unreadable = 0;
        for note in history.notes.iter().filter(|note| note.name == NOTE) {
            let Ok(start) = DamagedStart::deserialize(&note.what) else {
                unreadable += 1;
                continue;
            };
            match start.reaction {
                ReactionToDamage::Stopped { .. } => stopped += 1,
                ReactionToDamage::Rebuilt => rebuilt += 1,
                ReactionToDamage::Agreed => agreed += 1,
                ReactionToDamage::Undecided { .. } => {}
            }
            if let Some(mistake) = start.mistake() {
                anomalies.push(Anomaly::new(format!("{}, with {}, {mistake}", start.node, start.damage), []));
            }
        }
        let summary =
            format!("{stopped} damaged members stopped, {rebuilt} rebuilt their state, {agreed} agreed");
        CheckVerdict::of(NAME, summary, anomalies)
            .unless_unread(unreadable)
            .count("stopped", stopped)
            .count("rebuilt", rebuilt)
            .count("agreed", agreed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_faults::check::Judgement;
    use oarlock_faults::history::Note;
    use oarlock_faults::testing::HistoryBuilder;
    use serde_json::json;

    fn judgement(damage: &str, reaction: ReactionToDamage) -> Judgement {
        let mut history = HistoryBuilder::of("register").history();
        let start = DamagedStart { node: "n2".into(), damage: damage.into(), reaction };
        history.notes.push(Note { name: NOTE.into(), at: 1, what: json!(start) });
        DamagedMembers.judge(&history).judgement
    }

    #[test]
    fn a_stop_needs_a_reason_and_must_be_no_panic() {
        for (code, last_words, expected) in [
            (Some(1), "cannot start, error: a record is damaged", Judgement::Valid),
            (Some(4), "this member stops for good, because: data was lost", Judgement::Valid),
            (None, "stopping at once, reason: a block is damaged", Judgement::Valid),
            (None, "stopping at once: a bug, panic: out of range", Judgement::Invalid),
            (None, "serving", Judgement::Invalid),
            (Some(0), "cannot start", Judgement::Invalid),
        ] {
            let reaction = ReactionToDamage::Stopped { code, last_words: last_words.into() };
            assert_eq!(judgement("flipped bits", reaction), expected, "{last_words}");
        }
    }

    #[test]
    fn a_member_that_runs_must_agree_and_must_have_had_data() {
        assert_eq!(judgement("flipped bits", ReactionToDamage::Agreed), Judgement::Valid);
        assert_eq!(judgement("flipped bits", ReactionToDamage::Rebuilt), Judgement::Valid);
        assert_eq!(judgement(EMPTIED, ReactionToDamage::Agreed), Judgement::Invalid);
        let undecided = ReactionToDamage::Undecided { last_words: String::new() };
        assert_eq!(judgement("flipped bits", undecided), Judgement::Invalid);
    }
}
