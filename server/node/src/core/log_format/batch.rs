//! Encoding of a log entry's payload, the message `Batch` in `log.proto`.
//!
//! Proposals are encoded and decoded one by one. As a single message, they would form a list in which every element has
//! the size of the largest command, and even a small put would write and copy that much memory.

use super::{FormatResult, proposal_from_proto, proposal_to_proto};
use bytes::{Buf, Bytes};
use oarlock_proto::unstable::log as pb;
use oarlock_types::{EntryStamp, Proposal};
use prost::encoding::{DecodeContext, decode_key, message, skip_field, uint64};

/// Field numbers of `Batch.stamp_ms`, `Batch.proposals` and `Batch.wall_ms`.
const STAMP: u32 = 1;
const PROPOSALS: u32 = 2;
const WALL: u32 = 3;
/// Usual upper limit on the bytes of a proposal besides its content: its id, a request id, a user's name, the keys and
/// lengths of its fields, and the entry's stamp.
const FIELDS_BYTES: usize = 160;

/// Encodes the payload of a log entry: proposals in order, and the leader's stamp.
pub fn encode_batch(stamp: EntryStamp, proposals: &[Proposal]) -> Bytes {
    // A buffer that grows would copy large values again.
    let mut payload =
        Vec::with_capacity(proposals.iter().map(|each| each.command.content_bytes() + FIELDS_BYTES).sum());
    if stamp.log_ms != 0 {
        uint64::encode(STAMP, &stamp.log_ms, &mut payload);
    }
    for proposal in proposals {
        message::encode(PROPOSALS, &proposal_to_proto(proposal), &mut payload);
    }
    if let Some(wall_ms) = &stamp.wall_ms {
        uint64::encode(WALL, wall_ms, &mut payload);
    }
    payload.into()
}

/// Decodes the payload of a log entry. Keys and values refer to `payload`, without copies.
///
/// # Errors
/// The bytes are damaged, or were written by a later version.
pub fn decode_batch(payload: Bytes) -> FormatResult<(EntryStamp, Vec<Proposal>)> {
    let mut stamp = EntryStamp::default();
    let mut proposals = Vec::with_capacity(count_proposals(payload.clone()).unwrap_or(0));
    let mut rest = payload;
    while rest.has_remaining() {
        let context = DecodeContext::default();
        match decode_key(&mut rest)? {
            (STAMP, wire_type) => uint64::merge(wire_type, &mut stamp.log_ms, &mut rest, context)?,
            (WALL, wire_type) => uint64::merge(wire_type, stamp.wall_ms.insert(0), &mut rest, context)?,
            (PROPOSALS, wire_type) => {
                let mut proposal = pb::Proposal::default();
                message::merge(wire_type, &mut proposal, &mut rest, context)?;
                proposals.push(proposal_from_proto(proposal)?);
            }
            // Unknown fields are skipped, as everywhere in the format.
            (tag, wire_type) => skip_field(wire_type, tag, &mut rest, context)?,
        }
    }
    Ok((stamp, proposals))
}

/// Number of proposals, or `None` if the payload is invalid.
fn count_proposals(mut rest: Bytes) -> Option<usize> {
    let mut count = 0;
    while rest.has_remaining() {
        let (tag, wire_type) = decode_key(&mut rest).ok()?;
        count += usize::from(tag == PROPOSALS);
        skip_field(wire_type, tag, &mut rest, DecodeContext::default()).ok()?;
    }
    Some(count)
}
