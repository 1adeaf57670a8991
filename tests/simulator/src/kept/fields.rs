//! Names of the fields in `log.proto`, to check that each occurs in a recorded log.

use super::log::Payload;
use prost_reflect::{DescriptorPool, DynamicMessage, Value};
use std::collections::BTreeSet;
use std::sync::LazyLock;

const PACKAGE: &str = "oarlock.internal.log";
/// Messages of `log.proto` that members only send to each other.
const IN_NO_ENTRY: [&str; 2] = ["SiteRecord", "TimelineBreak"];

static SCHEMAS: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(oarlock_proto::DESCRIPTORS).expect("it is compiled in"));

/// Returns the full names of all fields that an entry can have.
pub fn all() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for message in SCHEMAS.all_messages() {
        if message.package_name() == PACKAGE && !IN_NO_ENTRY.contains(&message.name()) {
            names.extend(message.fields().map(|field| field.full_name().to_owned()));
        }
    }
    names
}

/// Adds the fields that an entry sets.
pub fn note(payload: &Payload, found: &mut BTreeSet<String>) {
    let (name, encoded) = match payload {
        Payload::Empty => return,
        Payload::Proposals(batch) => ("Batch", batch),
        Payload::Membership { context, .. } => ("Membership", context),
    };
    let schema = SCHEMAS.get_message_by_name(&format!("{PACKAGE}.{name}")).expect("log.proto has it");
    let message = DynamicMessage::decode(schema, encoded.clone()).expect("the entry follows its schema");
    note_value(&Value::Message(message), found);
}

fn note_value(value: &Value, found: &mut BTreeSet<String>) {
    if let Some(message) = value.as_message() {
        for (field, value) in message.fields() {
            found.insert(field.full_name().to_owned());
            note_value(value, found);
        }
    } else if let Some(items) = value.as_list() {
        items.iter().for_each(|item| note_value(item, found));
    }
}
