//! Lists the messages within a request, for tests that generate their cases from the schemas.

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};
use std::sync::LazyLock;

pub static SCHEMAS: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(oarlock_proto::DESCRIPTORS).expect("valid schemas"));

pub fn message(name: &str) -> MessageDescriptor {
    SCHEMAS.get_message_by_name(name).unwrap_or_else(|| panic!("the schemas have no {name}"))
}

/// Returns the paths to all messages of a request, beginning with the empty one. No path has a field twice.
pub fn message_paths(request: &MessageDescriptor) -> Vec<Vec<FieldDescriptor>> {
    let mut paths = vec![Vec::new()];
    let mut next = 0;
    while let Some(path) = paths.get(next).cloned() {
        for field in message_at(request, &path).fields() {
            if matches!(field.kind(), Kind::Message(_)) && !path.contains(&field) {
                paths.push([path.as_slice(), &[field]].concat());
            }
        }
        next += 1;
    }
    paths
}

pub fn message_at(request: &MessageDescriptor, path: &[FieldDescriptor]) -> MessageDescriptor {
    match path.last().map(FieldDescriptor::kind) {
        Some(Kind::Message(inner)) => inner,
        _ => request.clone(),
    }
}
