//! Text format of a recorded log. A log consists of stories: the records of a state, and the entries that follow.
//!
//! ```text
//! oarlock log 1
//! story NAME
//! record KEY VALUE
//! entry TERM DIGEST SAID empty
//! entry TERM DIGEST SAID proposals PAYLOAD
//! entry TERM DIGEST SAID membership CONFIGURATION CONTEXT
//! ```
//!
//! Bytes are in hexadecimal digits, the payload and the context in the format of `log_format`. `DIGEST` is the digest
//! of the state after the entry, and `SAID` the [hash](super::effects) of all effects of the entry. Files hold the text
//! compressed with gzip.

use super::replica::{EntryEffects, ReplayedState};
use bytes::Bytes;
use oarlock_node::core::log_format::{
    MembershipProposal, decode_batch, decode_membership, encode_batch, encode_membership,
};
use oarlock_state::AppliedEntry;
use oarlock_types::command::MembershipChange;
use oarlock_types::{EntryBody, Term};
use std::fmt::{self, Display, Formatter, Write as _};
use std::path::Path;
use std::process::Command;

const HEAD: &str = "oarlock log 1";

/// A recorded log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Log {
    /// The stories of the log.
    pub stories: Vec<Story>,
}

/// Entries that were applied to one state.
#[derive(Clone, Debug, PartialEq)]
pub struct Story {
    /// Name of the story.
    pub name: String,
    /// Records of the state before the first entry.
    pub records: Vec<(Bytes, Bytes)>,
    /// Entries with consecutive indices.
    pub entries: Vec<RecordedEntry>,
}

/// A committed entry and its effects.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordedEntry {
    /// The term in which the entry was proposed.
    pub term: Term,
    /// Content of the entry.
    pub payload: Payload,
    /// Effects that the entry had when it was recorded.
    pub mark: EntryEffects,
}

/// Content of an entry, as the log stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The first entry of a new leader.
    Empty,
    /// Proposals.
    Proposals(Bytes),
    /// A change of the members.
    Membership {
        /// The configuration of the consensus after the change.
        configuration: Bytes,
        /// The part of the entry that describes the members.
        context: Bytes,
    },
}

impl Payload {
    /// Encodes an entry as in the log.
    pub fn of(body: &EntryBody) -> Self {
        match body {
            EntryBody::Empty => Self::Empty,
            EntryBody::Proposals { stamp, proposals } => Self::Proposals(encode_batch(*stamp, proposals)),
            EntryBody::Membership(MembershipChange { conf_state, put, remove, id, invited }) => {
                let (put, remove, invited) = (put.clone(), remove.clone(), invited.clone());
                let membership = MembershipProposal { put, remove, id: *id, invited };
                let context = encode_membership(&membership);
                Self::Membership { configuration: conf_state.clone(), context }
            }
        }
    }

    /// Decodes the entry.
    ///
    /// # Errors
    /// This release cannot read the entry.
    pub fn body(&self) -> Result<EntryBody, String> {
        Ok(match self {
            Self::Empty => EntryBody::Empty,
            Self::Proposals(payload) => {
                let (stamp, proposals) = decode_batch(payload.clone()).map_err(|error| error.to_string())?;
                EntryBody::Proposals { stamp, proposals }
            }
            Self::Membership { configuration, context } => {
                let MembershipProposal { put, remove, id, invited } =
                    decode_membership(context.clone()).map_err(|error| error.to_string())?;
                let conf_state = configuration.clone();
                EntryBody::Membership(MembershipChange { conf_state, put, remove, id, invited })
            }
        })
    }
}

impl Story {
    /// Applies every entry, and compares its effects with the recorded ones. Calls `look` for each entry.
    pub fn replay(&self, look: &mut dyn FnMut(&EntryBody, &AppliedEntry)) -> Result<(), String> {
        let mut replica =
            ReplayedState::founded(&self.records).map_err(|error| format!("{}: {error}", self.name))?;
        for RecordedEntry { term, payload, mark } in &self.entries {
            let index = replica.machine.applied().next();
            let place = format!("story {:?}, entry {index}", self.name);
            let body = payload.body().map_err(|error| format!("{place}: {error}"))?;
            let (applied, found) = replica.apply(*term, body.clone());
            if found != *mark {
                let what = if found.digest == mark.digest {
                    "the state is the same, and its reply, events or records are not"
                } else {
                    "it makes another state"
                };
                return Err(format!("{place}: {what}.\nIt asks for {body:#?}\nand now does {applied:#?}"));
            }
            look(&body, &applied);
        }
        replica.machine.check(&replica.view).map_err(|error| format!("story {:?}: {error}", self.name))
    }
}

/// A story that is being recorded.
pub struct Recorder {
    story: Story,
    /// The state after the entries so far.
    pub replica: ReplayedState,
}

impl Recorder {
    /// Begins a story with the given records.
    ///
    /// # Errors
    /// The state machine rejects the records.
    pub fn begin(name: &str, records: Vec<(Bytes, Bytes)>) -> Result<Self, String> {
        let replica = ReplayedState::founded(&records)?;
        Ok(Self { story: Story { name: name.to_owned(), records, entries: Vec::new() }, replica })
    }

    /// Applies an entry and records it.
    pub fn apply(&mut self, term: Term, body: EntryBody) -> (AppliedEntry, EntryEffects) {
        let payload = Payload::of(&body);
        let (applied, mark) = self.replica.apply(term, body);
        self.story.entries.push(RecordedEntry { term, payload, mark });
        (applied, mark)
    }

    /// Returns the story.
    pub fn end(self) -> Story {
        self.story
    }
}

struct Hex<'b>(&'b [u8]);

impl Display for Hex<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_char('-'); // so that the line keeps its number of fields
        }
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

fn unhex(text: &str) -> Option<Bytes> {
    if text == "-" {
        return Some(Bytes::new());
    }
    let digits: Option<Vec<u32>> = text.chars().map(|digit| digit.to_digit(16)).collect();
    let digits = digits.filter(|digits| digits.len() % 2 == 0)?;
    Some(digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]) as u8).collect())
}

impl Display for Log {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEAD}")?;
        for Story { name, records, entries } in &self.stories {
            writeln!(f, "story {name}")?;
            for (key, value) in records {
                writeln!(f, "record {} {}", Hex(key), Hex(value))?;
            }
            for RecordedEntry { term, payload, mark: EntryEffects { digest, effects_hash: said } } in entries
            {
                write!(f, "entry {term} {digest:032x} {said:016x} ")?;
                match payload {
                    Payload::Empty => writeln!(f, "empty")?,
                    Payload::Proposals(payload) => writeln!(f, "proposals {}", Hex(payload))?,
                    Payload::Membership { configuration, context } => {
                        writeln!(f, "membership {} {}", Hex(configuration), Hex(context))?;
                    }
                }
            }
        }
        Ok(())
    }
}

impl Log {
    /// Parses the text of a log.
    ///
    /// # Errors
    /// The first line that is malformed.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut lines = text.lines().enumerate();
        if lines.next().is_none_or(|(_, line)| line != HEAD) {
            return Err(format!("a recorded log begins with {HEAD:?}"));
        }
        let mut log = Self::default();
        for (number, line) in lines {
            log.line(line).ok_or_else(|| format!("line {} cannot be read: {line:.100}", number + 1))?;
        }
        Ok(log)
    }

    fn line(&mut self, line: &str) -> Option<()> {
        let (kind, rest) = line.split_once(' ')?;
        if kind == "story" {
            let (records, entries) = (Vec::new(), Vec::new());
            self.stories.push(Story { name: rest.to_owned(), records, entries });
            return Some(());
        }
        let story = self.stories.last_mut()?;
        let fields: Vec<&str> = rest.split(' ').collect();
        match (kind, fields.as_slice()) {
            ("record", [key, value]) => story.records.push((unhex(key)?, unhex(value)?)),
            ("entry", [term, digest, said, payload @ ..]) => {
                let payload = match payload {
                    ["empty"] => Payload::Empty,
                    ["proposals", payload] => Payload::Proposals(unhex(payload)?),
                    ["membership", configuration, context] => {
                        let (configuration, context) = (unhex(configuration)?, unhex(context)?);
                        Payload::Membership { configuration, context }
                    }
                    _ => return None,
                };
                let digest = u128::from_str_radix(digest, 16).ok()?;
                let mark = EntryEffects { digest, effects_hash: u64::from_str_radix(said, 16).ok()? };
                story.entries.push(RecordedEntry { term: Term(term.parse().ok()?), payload, mark });
            }
            _ => return None,
        }
        Some(())
    }

    /// Reads a compressed file.
    ///
    /// # Errors
    /// The file cannot be read, or holds no recorded log.
    pub fn read(path: &Path) -> Result<Self, String> {
        let named = |what: String| format!("{}: {what}", path.display());
        let unpacked = Command::new("gzip").arg("-dc").arg(path).output();
        let unpacked = unpacked.map_err(|error| named(format!("gzip does not run: {error}")))?;
        if !unpacked.status.success() {
            return Err(named(String::from_utf8_lossy(&unpacked.stderr).into_owned()));
        }
        let text = String::from_utf8(unpacked.stdout).map_err(|error| named(error.to_string()))?;
        Self::parse(&text).map_err(named)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_back() {
        let mark = EntryEffects { digest: 1 << 100, effects_hash: 7 };
        let payloads = [
            Payload::Empty,
            Payload::Proposals("payload".into()),
            Payload::Membership { configuration: Bytes::new(), context: "context".into() },
        ];
        let entries = payloads.map(|payload| RecordedEntry { term: Term(3), payload, mark }).to_vec();
        let story =
            Story { name: "two words".to_owned(), records: vec![("k".into(), Bytes::new())], entries };
        let log = Log { stories: vec![story] };
        assert_eq!(Log::parse(&log.to_string()), Ok(log));
    }

    #[test]
    fn what_is_no_log_is_refused() {
        assert!(Log::parse("").is_err());
        assert!(Log::parse("oarlock log 2\n").is_err());
        for line in ["entry 1 0 0 empty", "story a\nentry 1 0 0 other 00", "story a\nrecord 0 00"] {
            let text = format!("{HEAD}\n{line}\n");
            assert!(Log::parse(&text).is_err(), "{line}");
        }
    }
}
