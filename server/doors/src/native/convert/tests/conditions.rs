//! Sets each condition that the schema allows within an operation, and checks that the conversion does not drop it.

use super::message as refusal_text;
use crate::native::convert::Form;
use crate::native::ops::{StreamCaller, StreamRequest, stream_request};
use crate::test_schemas::{message, message_at, message_paths};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};

/// Fields that a sample leaves out, because they are conditions, are recursive, or exclude other fields.
const LEFT_OUT: [&str; 10] = [
    "options",
    "guards",
    "compare",
    "then",
    "otherwise",
    "first_keys",
    "capacity",
    "weight",
    "request",
    "idempotency",
];

/// Returns a valid message, in which the fields along `path` are set.
fn sample(kind: &MessageDescriptor, path: &[FieldDescriptor]) -> DynamicMessage {
    let mut sample = DynamicMessage::new(kind.clone());
    for field in kind.fields() {
        let is_first_choice =
            field.containing_oneof().is_none_or(|oneof| oneof.fields().next() == Some(field.clone()));
        let is_needed = !LEFT_OUT.contains(&field.name()) && field.name() != "not_after_ms";
        if is_first_choice && is_needed && field.kind() != Kind::Bool {
            set(&mut sample, &field, &[]);
        }
    }
    // This comes last, so that it replaces another choice of its `oneof`.
    if let Some((field, rest)) = path.split_first() {
        set(&mut sample, field, rest);
    }
    sample
}

fn set(parent: &mut DynamicMessage, field: &FieldDescriptor, path: &[FieldDescriptor]) {
    let value = match field.kind() {
        Kind::Message(inner) => Value::Message(sample(&inner, path)),
        Kind::Bytes => Value::Bytes("a".into()),
        Kind::Bool => Value::Bool(true),
        Kind::Uint32 => Value::U32(1),
        Kind::Uint64 if field.name() != "acked_up_to" => Value::U64(1),
        other => Value::default_value(&other),
    };
    parent.set_field(field, if field.is_list() { Value::List(vec![value]) } else { value });
}

/// Converts a sample of an operation, and describes what the node would get.
fn convert(path: &[FieldDescriptor]) -> Form<String> {
    let operation = sample(&message("oarlock.v1.ClientOp"), path).transcode_to().expect("the same schema");
    match stream_request(operation, StreamCaller::default())? {
        StreamRequest::Node(_, request) => Ok(format!("{request:?}")),
        _ => panic!("a watch or a ping has a condition"),
    }
}

fn is_condition(field: &FieldDescriptor) -> bool {
    match field.kind() {
        Kind::Message(inner) if field.is_list() => ["Guard", "Compare"].contains(&inner.name()),
        _ if field.parent_message().name() == "WriteOptions" => {
            ["request", "idempotency"].contains(&field.name())
        }
        _ => field.name() == "if_absent",
    }
}

/// Unary calls use the same conversions as the operations of a stream.
#[test]
fn every_condition_reaches_the_node_or_is_refused_with_its_right_place() {
    let operation = message("oarlock.v1.ClientOp");
    let mut arrived = 0;
    let mut refused = 0;
    for parent in message_paths(&operation) {
        for condition in message_at(&operation, &parent).fields().filter(is_condition) {
            let path = [parent.as_slice(), std::slice::from_ref(&condition)].concat();
            let names: Vec<&str> = path.iter().map(FieldDescriptor::name).collect();
            let without = convert(&parent).unwrap_or_else(|refusal| panic!("{names:?}: {refusal}"));

            match convert(&path) {
                Ok(with) => {
                    assert_ne!(with, without, "{names:?} is dropped");
                    arrived += 1;
                }
                // The first choice of an operation is a read.
                Err(refusal) if parent.is_empty() => {
                    assert!(refusal_text(refusal).contains("go with writes"))
                }
                Err(refusal) => {
                    let text = refusal_text(refusal);
                    assert!(names.contains(&"then") || names.contains(&"otherwise"), "{names:?}: {text}");
                    assert!(text.contains(&format!("`options.{}`", condition.name())), "{names:?}: {text}");
                    refused += 1;
                }
            }
        }
    }
    assert!(arrived >= 90 && refused >= 12, "{arrived} conditions arrived, and {refused} were refused");
}
