//! The replica of the fuzz target `peer_frames`, and Raft messages for it.

use super::testing::{MemoryLog, put};
use super::{LeadershipStatus, LogStatus, PeerProgress, Replica, ReplicaOptions, StepError, conf};
use crate::core::log_format::encode_batch;
use crate::fuzzing::FuzzInput;
use crate::storage::StorageResult;
use bytes::Bytes;
use oarlock_types::{EntryStamp, MemberId};
use prost_raft::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};

/// Id of the replica. Members 2 and 3 are the other voters, and 4 is a learner.
const OWN_ID: u64 = 1;

/// Replica that gets any messages, with checks after each.
pub(crate) struct FuzzedReplica {
    replica: Replica,
    log: MemoryLog,
    /// Index and term of the last entry that was handed out.
    applied: (u64, u64),
    /// Set after an error that stops a member.
    is_stopped: bool,
}

impl FuzzedReplica {
    /// Creates a replica with entries 2 and 3 of term 2, of which the first is committed. By `role`, it is a follower
    /// in term 2, a candidate before or in term 3, or the leader of term 3.
    pub(crate) fn new(role: u8) -> Self {
        let log = MemoryLog::new((1, 1));
        let mut fuzzed = Self { replica: start(&log), log, applied: (1, 1), is_stopped: false };
        let from_peer = |kind: MessageType, term| Message {
            msg_type: kind as i32,
            from: 2,
            to: OWN_ID,
            term,
            ..Message::default()
        };
        let entries = [2, 3].map(|index| Entry { index, term: 2, ..Entry::default() }).to_vec();
        let append =
            Message { index: 1, log_term: 1, commit: 2, entries, ..from_peer(MessageType::MsgAppend, 2) };
        fuzzed.step(append.encode_to_vec().into());
        let Some(votes) = usize::from(role % 4).checked_sub(1) else { return fuzzed };
        fuzzed.replica.campaign();
        for kind in &[MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse][..votes] {
            fuzzed.step(from_peer(*kind, 3).encode_to_vec().into());
        }
        assert_eq!(fuzzed.replica.leads(), votes == 2);
        fuzzed.settle();
        fuzzed
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.is_stopped
    }

    /// Passes a message on. One that is refused must have no effect, and none may undo a term or a commit.
    pub(crate) fn step(&mut self, message: Bytes) {
        if self.is_stopped {
            return;
        }
        let is_addressed = Message::decode(message.clone()).is_ok_and(|message| message.to == OWN_ID);
        let before = self.status();
        match self.replica.step(message) {
            Ok(()) => assert!(is_addressed, "an invalid message is accepted"),
            Err(error) => {
                assert_eq!(self.status(), before, "a refused message has an effect: {error}");
                self.is_stopped =
                    matches!(error, StepError::LogLost { .. } | StepError::Contradiction { .. });
            }
        }
        self.settle();
        let after = self.status();
        assert!(after.0.term >= before.0.term && after.1.committed >= before.1.committed);
        assert!(self.replica.has_entry(self.applied.0, self.applied.1), "an applied entry is replaced");
    }

    /// Advances the clock. A leader also gets a proposal and a read.
    pub(crate) fn tick(&mut self, ticks: u8) {
        // Both are refused unless the replica leads.
        let _ = self.replica.propose(EntryStamp::default(), vec![put("key")]);
        let _ = self.replica.read_index(ticks.into());
        self.settle();
        for _ in 0..ticks {
            if self.is_running() {
                self.replica.tick();
                self.settle();
            }
        }
    }

    /// Checks that a member can start from the log that the messages have left.
    pub(crate) fn restart(self) {
        self.log.cut_power();
        start(&self.log);
    }

    fn status(&self) -> (LeadershipStatus, LogStatus, Vec<PeerProgress>, bool) {
        let replica = &self.replica;
        (replica.leadership(), replica.log_status(), replica.progress(), replica.has_ready())
    }

    /// Does the replica's work. A committed entry that cannot be decoded stops the member.
    fn settle(&mut self) {
        self.is_stopped = self.is_stopped || self.work().is_err();
    }

    fn work(&mut self) -> StorageResult<()> {
        loop {
            self.replica.announce_commit();
            if let Some(ready) = self.replica.ready()? {
                for entry in ready.committed {
                    assert_eq!(entry.index.get(), self.applied.0 + 1, "entries are handed out in order");
                    self.applied = (entry.index.get(), entry.term.get());
                }
                self.replica.applied_to(self.applied.0);
            } else if let Some(job) = self.replica.begin_sync() {
                self.replica.synced(job.run()?);
            } else {
                return Ok(());
            }
        }
    }
}

fn start(log: &MemoryLog) -> Replica {
    let conf_state = conf::initial(&[OWN_ID, 2, 3].map(MemberId), &[MemberId(4)]);
    let options = ReplicaOptions { applied: 1, conf_state, ..ReplicaOptions::of(MemberId(OWN_ID)) };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    Replica::new(options, Box::new(log.clone()), logger).expect("a log from which a member can start")
}

/// Encodes a message for the replica, with one byte of the input for each number. Its entries follow its index.
pub(crate) fn raft_message(input: &mut FuzzInput<'_>) -> Vec<u8> {
    let mut message = Message {
        msg_type: i32::from(input.byte() % 20),
        to: OWN_ID,
        from: input.number(),
        term: input.number(),
        index: input.number(),
        log_term: input.number(),
        commit: input.number(),
        commit_term: input.number(),
        reject: input.byte() % 2 == 1,
        reject_hint: input.number(),
        request_snapshot: input.number(),
        context: input.chunk().to_vec(),
        ..Message::default()
    };
    for offset in 1..=input.byte() % 4 {
        message.entries.push(Entry {
            index: message.index.wrapping_add(offset.into()),
            term: input.number(),
            entry_type: i32::from(input.byte() % 4),
            data: input.chunk().to_vec(),
            ..Entry::default()
        });
    }
    message.encode_to_vec()
}

/// Returns inputs for [`raft_message`], each with the role of a replica that expects the message.
pub(crate) fn raft_message_seeds() -> Vec<(u8, Vec<u8>)> {
    let fields = |kind: MessageType, numbers: [u8; 4]| [&[kind as u8, 2][..], &numbers, &[0; 5]].concat();
    let plain = |kind, numbers| [fields(kind, numbers), vec![0]].concat();
    let batch = encode_batch(EntryStamp::default(), &[put("key")]);
    let entry = [&[1, 2, 0, batch.len() as u8], &batch[..]].concat();
    // A change of the second format, which makes member 4 a voter and removes member 3.
    let change = b"\x01\x02\x02\x0a\x12\x02\x10\x04\x12\x04\x08\x01\x10\x03".to_vec();
    vec![
        (0, [fields(MessageType::MsgAppend, [2, 3, 2, 4]), entry].concat()),
        (0, [fields(MessageType::MsgAppend, [2, 3, 2, 4]), change].concat()),
        (0, plain(MessageType::MsgHeartbeat, [2, 0, 0, 3])),
        (0, plain(MessageType::MsgTimeoutNow, [2, 0, 0, 0])),
        (1, plain(MessageType::MsgRequestVote, [3, 3, 2, 0])),
        (2, plain(MessageType::MsgRequestVoteResponse, [3, 0, 0, 0])),
        (3, plain(MessageType::MsgAppendResponse, [3, 4, 0, 0])),
        (3, plain(MessageType::MsgHeartbeatResponse, [3, 0, 0, 0])),
    ]
}
