//! Detection of an idempotency key that is used again for a different request, for callers that ask for it.

use super::convert::{Form, write};
use oarlock_node::core::request::{MemberReply, MemberRequest, RequestResult};
use oarlock_proto::{DETECT_REUSE_HEADER, KEY_REUSED_HEADER, v1};
use prost::Message;
use tonic::metadata::{MetadataMap, MetadataValue};

/// Converts a single put.
pub fn put(message: v1::PutRequest, metadata: &MetadataMap) -> Form<MemberRequest> {
    let checksum = checksum(b"put", metadata, || v1::PutRequest { options: None, ..message.clone() });
    Ok(with_checksum(MemberRequest::Write(write::put(message)?), checksum))
}

/// Converts a single delete.
pub fn delete(message: v1::DeleteRequest, metadata: &MetadataMap) -> Form<MemberRequest> {
    let checksum = checksum(b"delete", metadata, || v1::DeleteRequest { options: None, ..message.clone() });
    Ok(with_checksum(MemberRequest::Write(write::delete(message)?), checksum))
}

/// Converts a transaction.
pub fn txn(message: v1::TxnRequest, metadata: &MetadataMap) -> Form<MemberRequest> {
    let checksum = checksum(b"txn", metadata, || message.txn.clone().unwrap_or_default());
    Ok(with_checksum(write::txn(message)?, checksum))
}

/// Returns the metadata of a response, which says whether it is the outcome of a different request.
pub fn report(reply: &RequestResult) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    if matches!(reply, Ok(MemberReply::Written(written)) if written.key_reused) {
        metadata.insert(KEY_REUSED_HEADER, MetadataValue::from_static("true"));
    }
    metadata
}

/// Returns the checksum of a request, or zero if the caller wants none. `content` must leave out the options, which
/// differ between the attempts of one request.
fn checksum<M: Message>(call: &[u8], metadata: &MetadataMap, content: impl FnOnce() -> M) -> u32 {
    if metadata.get(DETECT_REUSE_HEADER).is_none_or(|value| value != "true") {
        return 0;
    }
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(call);
    checksum.update(&content().encode_to_vec());
    checksum.finalize()
}

fn with_checksum(mut request: MemberRequest, checksum: u32) -> MemberRequest {
    if let MemberRequest::Write(write) = &mut request
        && let Some(name) = &mut write.idempotency
    {
        name.checksum = checksum;
    }
    request
}
