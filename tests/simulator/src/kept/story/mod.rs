//! Stories to record, which together contain every kind of command and rejection.
//!
//! * [`random_proposals`]: random proposals of every kind, which depend on the current state, so that many are accepted and all
//!   kinds of rejections occur.
//! * [`simulated`]: the entries that a simulated cluster committed while its machines and network failed.
//! * `etcd_move`: an imported state that follows etcd, and takes its place.
//!
//! The stories may change with every release; logs that are already recorded do not.

mod etcd_move;
mod keys;
mod objects;
mod pools;
mod quotas;
pub mod random_proposals;
pub mod simulated;
mod sites;
mod state_view;
mod tree;
mod users;
mod zookeeper;

use super::log::{Log, Payload, Story};
use super::{fields, kinds, refusals};
use oarlock_state::AppliedEntry;
use oarlock_types::limits::DIGEST_EVERY;
use oarlock_types::{CommandResult, EntryBody};
use std::collections::BTreeSet;

/// Number of seeds to try. A story is kept if a kind of command, a field or a rejection occurs in it for the first time.
const SEEDS: u64 = 100;
/// Maximum number of seeds, if kinds are still missing after [`SEEDS`]. Any addition to the stories changes all random
/// choices.
const SEEDS_MAX: u64 = 1_000;
/// Number of entries of every story except for the first.
const SHORT: u64 = 250;

/// Kinds of commands, fields and rejections that occur in a log.
#[derive(Clone, Debug, Default)]
pub struct LogCoverage {
    /// Kinds of accepted commands, named by [`kinds`].
    pub kinds: BTreeSet<&'static str>,
    /// Fields that an entry sets, named by [`fields`].
    pub fields: BTreeSet<String>,
    /// Kinds of rejections, named by [`refusals`].
    pub refusals: BTreeSet<&'static str>,
    /// Number of outcomes that were remembered from an earlier execution.
    pub repeated: u64,
    /// Number of entries.
    pub entries: u64,
}

impl LogCoverage {
    /// Adds an entry and its effects.
    pub fn look(&mut self, body: &EntryBody, applied: &AppliedEntry) {
        self.entries += 1;
        self.kinds.insert(kinds::entry(body));
        fields::note(&Payload::of(body), &mut self.fields);
        if let EntryBody::Membership(change) = body {
            self.kinds.insert(kinds::invited(&change.invited));
        }
        let EntryBody::Proposals { proposals, .. } = body else { return };
        for (proposal, (_, outcome)) in proposals.iter().zip(&applied.outcomes) {
            self.repeated += u64::from(is_repeated(outcome));
            match outcome {
                Ok(reply) if !reply.repeated => kinds::note(proposal, &mut self.kinds),
                Ok(_) => {}
                Err(refusal) => self.refusals.extend([refusals::name(refusal)]),
            }
        }
    }

    /// Adds a whole story.
    ///
    /// # Errors
    /// A replay had other effects than the recording.
    fn read(&mut self, story: &Story) -> Result<(), String> {
        story.replay(&mut |body, applied| self.look(body, applied))
    }

    /// Returns the kinds of which no command was accepted, and the fields that no entry sets.
    pub fn missing(&self) -> Vec<String> {
        let kinds = &kinds::all() - &self.kinds;
        let fields = &fields::all() - &self.fields;
        kinds.into_iter().map(str::to_owned).chain(fields).collect()
    }

    fn sorts(&self) -> usize {
        self.kinds.len() + self.fields.len() + self.refusals.len()
    }
}

fn is_repeated(outcome: &CommandResult) -> bool {
    outcome.as_ref().is_ok_and(|reply| reply.repeated)
}

/// Records a log with this program.
///
/// # Errors
/// Some kind of command or some field does not occur in the log.
pub fn record() -> Result<(Log, LogCoverage), String> {
    // The first story is so long that members would compare digests in it.
    let mut log = Log {
        stories: vec![
            random_proposals::story(1, DIGEST_EVERY + 100)?,
            simulated::story(1)?,
            etcd_move::story()?,
        ],
    };
    let mut found = LogCoverage::default();
    log.stories.iter().try_for_each(|story| found.read(story))?;
    for seed in 2..SEEDS_MAX {
        if seed >= SEEDS && found.missing().is_empty() {
            break;
        }
        let story = random_proposals::story(seed, SHORT)?;
        let mut with = found.clone();
        with.read(&story)?;
        if with.sorts() > found.sorts() {
            found = with;
            log.stories.push(story);
        }
    }
    let missing = found.missing();
    if missing.is_empty() {
        return Ok((log, found));
    }
    Err(format!(
        "the stories do not tell of: {}; add it to tests/simulator/src/kept/story",
        missing.join(", ")
    ))
}
