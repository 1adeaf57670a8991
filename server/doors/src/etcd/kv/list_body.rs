//! Encodes a long response of `Range` in parts. In protobuf, messages that follow each other read as one, with their lists
//! joined.

use crate::port::h2::UnaryBody;
use oarlock_proto::etcd::etcdserverpb::RangeResponse;
use prost::Message;
use std::iter::{from_fn, once};
use tonic::Status;

/// Size at which a part is complete. It stays in the processor's cache until the socket has it.
const PART_BYTES: usize = 60 << 10;
/// Memory of a record besides its encoded length.
const RECORD_OVERHEAD_BYTES: usize = 200;
/// Mean size of values below which records take much less memory once they are encoded.
const VALUE_BYTES_MIN: usize = 1024;

/// Returns the body of a response. Its bytes are the same with and without parts.
pub(super) fn encode(response: RangeResponse) -> Result<UnaryBody, Status> {
    let value_bytes: usize = response.kvs.iter().map(|record| record.value.len()).sum();
    if response.kvs.len() < 2 || value_bytes < PART_BYTES.max(response.kvs.len() * VALUE_BYTES_MIN) {
        return UnaryBody::whole(&response);
    }

    let length = response.encoded_len();
    let RangeResponse { header, kvs, more, count } = response;
    let memory_bytes = length + kvs.len() * RECORD_OVERHEAD_BYTES;
    let mut records = kvs.into_iter();
    let lists = from_fn(move || {
        let mut part = RangeResponse::default();
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(record) = records.next()
        {
            bytes += record.key.len() + record.value.len();
            part.kvs.push(record);
        }
        (!part.kvs.is_empty()).then_some(part)
    });

    let first = RangeResponse { header, ..RangeResponse::default() };
    let last = RangeResponse { more, count, ..RangeResponse::default() };
    let parts = once(first).chain(lists).chain(once(last));
    UnaryBody::in_parts(length, memory_bytes, parts.map(|part| part.encode_to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_proto::etcd::etcdserverpb::ResponseHeader;
    use oarlock_proto::etcd::mvccpb::KeyValue;

    #[test]
    fn a_long_list_is_encoded_only_as_it_is_taken() {
        let record = KeyValue { value: vec![0; 4096].into(), ..KeyValue::default() };
        let response = RangeResponse { kvs: vec![record; 100], ..RangeResponse::default() };
        let mut body = encode(response).expect("short");
        while !body.is_empty() {
            assert!(body.take(usize::MAX).len() < 2 * PART_BYTES);
        }
    }

    #[test]
    fn parts_give_the_bytes_of_the_whole_message() {
        for count in [0, 1, 2, 15, 16, 100] {
            for value_bytes in [0, VALUE_BYTES_MIN, 4096, PART_BYTES + 1] {
                let record = |number: u8| KeyValue {
                    key: vec![number].into(),
                    value: vec![number; value_bytes].into(),
                    ..KeyValue::default()
                };
                let response = RangeResponse {
                    header: Some(ResponseHeader { revision: 7, ..ResponseHeader::default() }),
                    kvs: (0..count).map(record).collect(),
                    more: count == 16,
                    count: count.into(),
                };
                let whole = UnaryBody::whole(&response).expect("short").into_bytes();
                assert!(
                    encode(response).expect("short").into_bytes() == whole,
                    "{count} of {value_bytes} bytes"
                );
            }
        }
    }
}
