//! Encodes a long response of `Range` in parts. Each value is a part of its own, which shares the record's memory. So it is
//! copied only once, into the buffer for the socket.
//!
//! In protobuf, messages that follow each other read as one. So the fields before and after a value, and those before and
//! after the list, are encoded as messages of their own.

use crate::port::h2::UnaryBody;
use bytes::{Bytes, BytesMut};
use oarlock_proto::etcd::etcdserverpb::RangeResponse;
use oarlock_proto::etcd::mvccpb::KeyValue;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use std::iter::once;
use tonic::Status;

/// Number of the field `kvs` of `RangeResponse`.
const RECORDS_FIELD: u32 = 2;
/// Number of the field `value` of `KeyValue`.
const VALUE_FIELD: u32 = 5;
/// Size of all values below which a response is encoded at once.
const LIST_BYTES_MIN: usize = 60 << 10;
/// Memory of a record besides its encoded length.
const RECORD_OVERHEAD_BYTES: usize = 200;
/// Mean size of values below which records take much less memory once they are encoded.
const VALUE_BYTES_MIN: usize = 1024;

/// Returns the body of a response. Its bytes are the same with and without parts.
pub(super) fn encode(response: RangeResponse) -> Result<UnaryBody, Status> {
    let value_bytes: usize = response.kvs.iter().map(|record| record.value.len()).sum();
    if response.kvs.len() < 2 || value_bytes < LIST_BYTES_MIN.max(response.kvs.len() * VALUE_BYTES_MIN) {
        return UnaryBody::whole(&response);
    }

    let length = response.encoded_len();
    let RangeResponse { header, kvs, more, count } = response;
    let memory_bytes = length + kvs.len() * RECORD_OVERHEAD_BYTES;
    let mut buffer = BytesMut::new();
    let records = kvs.into_iter().flat_map(move |record| record_parts(record, &mut buffer));

    let first = Bytes::from(RangeResponse { header, ..RangeResponse::default() }.encode_to_vec());
    let last = Bytes::from(RangeResponse { more, count, ..RangeResponse::default() }.encode_to_vec());
    UnaryBody::in_parts(length, memory_bytes, once(first).chain(records).chain(once(last)))
}

/// Encodes a record of the list as the bytes before its value, the value, and the bytes after it. The first part is cut
/// from `buffer`, whose allocation serves all records.
fn record_parts(mut record: KeyValue, buffer: &mut BytesMut) -> [Bytes; 3] {
    put_field_head(RECORDS_FIELD, record.encoded_len(), buffer);

    // Protobuf omits empty fields, so only the fields before the value remain in the record.
    let value = std::mem::take(&mut record.value);
    let after_value = KeyValue { lease: std::mem::take(&mut record.lease), ..KeyValue::default() };
    record.encode_raw(buffer);
    if !value.is_empty() {
        put_field_head(VALUE_FIELD, value.len(), buffer);
    }
    [buffer.split().freeze(), value, Bytes::from(after_value.encode_to_vec())]
}

/// Appends the number and the length of a field that holds bytes or a message.
fn put_field_head(field: u32, length: usize, buffer: &mut BytesMut) {
    encode_key(field, WireType::LengthDelimited, buffer);
    encode_varint(length as u64, buffer);
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_proto::etcd::etcdserverpb::ResponseHeader;

    #[test]
    fn a_value_is_not_copied_into_its_part() {
        let value = Bytes::from(vec![7; 4096]);
        let record = KeyValue { value: value.clone(), ..KeyValue::default() };
        let [_, part, _] = record_parts(record, &mut BytesMut::new());
        assert_eq!(part.as_ptr(), value.as_ptr());
    }

    #[test]
    fn parts_give_the_bytes_of_the_whole_message() {
        for count in [0, 1, 2, 15, 16, 100] {
            for value_bytes in [0, VALUE_BYTES_MIN, 4096, LIST_BYTES_MIN + 1] {
                let record = |number: u8| KeyValue {
                    key: vec![number].into(),
                    create_revision: i64::from(number),
                    mod_revision: i64::from(number) << 20,
                    version: i64::from(number % 2),
                    value: vec![number; if number == 7 { 0 } else { value_bytes }].into(),
                    lease: i64::from(number % 3) - 1,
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
