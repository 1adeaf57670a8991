//! Values that the server computes: updates of a value, and sequential keys.

use crate::codec::Codec;
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::kv::{self, KeyEntry};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{KvOpReply, Rejection, Update};
use oarlock_types::ids::SessionId;
use oarlock_types::limits::VALUE_BYTES_MAX;

const SEQUENCE_FORMAT: u8 = 1;
/// Digits of a sequential key's number: as many as 64 bits need.
pub(crate) const SEQUENCE_DIGITS: usize = 20;

/// Changes a value, and keeps the owner. An update that leaves an existing value as it is changes nothing and makes no
/// event.
pub(crate) fn update(
    overlay: &mut EntryOverlay<'_>,
    key: &Bytes,
    update: &Update,
) -> Result<KvOpReply, Rejection> {
    let found = KeyEntry::look_up(overlay, key);
    let old = found.previous(overlay).map(|previous| previous.value);
    let value =
        compute(old.as_ref(), update).map_err(|reason| Rejection::BadValue { key: key.clone(), reason })?;
    if value.len() > VALUE_BYTES_MAX {
        return Err(Rejection::TooLarge {
            what: "bytes of the value after appending",
            size: value.len() as u64,
            limit: VALUE_BYTES_MAX as u64,
        });
    }
    if old.as_ref() != Some(&value) {
        let owner = found.record.as_ref().map_or(SessionId(0), |record| record.owner);
        found.write(overlay, value.clone(), owner);
    }
    Ok(KvOpReply::Update { value })
}

fn compute(old: Option<&Bytes>, update: &Update) -> Result<Bytes, &'static str> {
    let number = || parse(old.map_or(b"0", |value| value.as_ref()));
    let result = match update {
        Update::Add(by) => number()?.checked_add(*by).ok_or(OVERFLOW)?,
        Update::Max(at_least) => number()?.max(*at_least),
        Update::Min(at_most) => number()?.min(*at_most),
        Update::Append(bytes) => {
            return Ok([old.map_or(&[][..], |value| value), bytes].concat().into());
        }
    };
    Ok(result.to_string().into())
}

pub(crate) const OVERFLOW: &str = "the result does not fit in a signed 64-bit number";
pub(crate) const NOT_A_NUMBER: &str = "is not a signed 64-bit number in decimal digits";

fn parse(value: &[u8]) -> Result<i64, &'static str> {
    std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).ok_or(NOT_A_NUMBER)
}

/// Puts a value under a key that consists of the prefix and its next number. Numbers begin at 1 and are never used
/// again, even after the key was deleted.
pub(crate) fn put_sequential(
    overlay: &mut EntryOverlay<'_>,
    prefix: &Bytes,
    value: &Bytes,
    owner: SessionId,
) -> Result<KvOpReply, Rejection> {
    let owner = kv::existing_owner(overlay, owner)?;
    let counter = keys::sequence(prefix);
    let stored = overlay.get(&counter);
    let mut number = stored.as_ref().map_or(0, decode_sequence);
    // Skips keys that clients have put under such names themselves. Each is skipped only once.
    let found = loop {
        number = number
            .checked_add(1)
            .ok_or_else(|| Rejection::BadValue { key: prefix.clone(), reason: SEQUENCE_END })?;
        let found = KeyEntry::look_up(overlay, &sequential_key(prefix, number));
        if found.record.is_none() {
            break found;
        }
    };
    let key = sequential_key(prefix, number);
    overlay.replace(counter, stored, Some(encode_sequence(number)));
    found.write(overlay, value.clone(), owner);
    Ok(KvOpReply::PutSequential { key })
}

pub(crate) const SEQUENCE_END: &str = "the 64-bit numbers of this prefix are used up";

fn sequential_key(prefix: &[u8], number: u64) -> Bytes {
    let digits = format!("{number:0SEQUENCE_DIGITS$}");
    [prefix, digits.as_bytes()].concat().into()
}

pub(crate) fn decode_sequence(record: &Bytes) -> u64 {
    u64::of_record("sequence", SEQUENCE_FORMAT, record)
}

fn encode_sequence(number: u64) -> Bytes {
    number.to_record(SEQUENCE_FORMAT, 10)
}
