//! Fuzz target `peer_frames`: the way of a message from a connection to the replica.

use super::frame::{FrameError, FrameReader, envelopes, put_frame};
use crate::core::consensus::fuzzing::{FuzzedReplica, raft_message, raft_message_seeds};
use crate::fuzzing::FuzzInput;
use bytes::Bytes;
use futures::FutureExt;
use oarlock_proto::unstable::peer::Envelope;
use oarlock_proto::unstable::peer::envelope::Body;
use prost::Message;

/// Size limit of a payload.
const PAYLOAD_BYTES_MAX: usize = 1 << 16;

/// Sends frames to a replica. Checks that damaged frames are refused, and that invalid messages are dropped.
///
/// The first byte of the input is the replica's role. Each further step is a frame or some ticks.
pub fn check(input: &[u8]) {
    let mut input = FuzzInput(input);
    let mut replica = FuzzedReplica::new(input.byte());
    while !input.0.is_empty() && replica.is_running() {
        let action = input.byte() % 5;
        let payload = match action {
            0 => envelope(raft_message(&mut input)),
            1 => envelope(input.chunk().to_vec()),
            2 | 3 => input.chunk().to_vec(),
            _ => {
                replica.tick(input.byte() % 32);
                continue;
            }
        };
        let mut intact = Vec::new();
        put_frame(&mut intact, |out| out.extend_from_slice(&payload));
        let mut bytes = intact.clone();
        if action == 3 {
            input.damage(&mut bytes);
        }
        let Ok(Some(received)) = first_payload(&bytes) else {
            assert_ne!(bytes, intact, "an intact frame is refused");
            continue;
        };
        assert_eq!(received, payload);
        for envelope in envelopes(received).unwrap_or_default() {
            if let Some(Body::Raft(message)) = envelope.body {
                replica.step(message);
            }
        }
    }
    replica.restart();
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    let chunk = |bytes: &[u8]| [&[bytes.len() as u8], bytes].concat();
    let mut seeds = Vec::new();
    for (role, fields) in raft_message_seeds() {
        let message = raft_message(&mut FuzzInput(&fields));
        let payload = chunk(&envelope(message.clone()));
        seeds.push([&[role, 0], &fields[..], &[4, 12]].concat());
        seeds.push(
            [&[role, 1], &chunk(&message)[..], &[2], &payload, &[3], &payload, &[1, 0, 9, 0, 1]].concat(),
        );
    }
    seeds
}

fn envelope(message: Vec<u8>) -> Vec<u8> {
    Envelope { body: Some(Body::Raft(message.into())) }.encode_length_delimited_to_vec()
}

fn first_payload(bytes: &[u8]) -> Result<Option<Bytes>, FrameError> {
    FrameReader::new(bytes, PAYLOAD_BYTES_MAX).next().now_or_never().expect("a slice never waits")
}

#[test]
fn the_seeds_pass() {
    seeds().iter().for_each(|seed| check(seed));
}
