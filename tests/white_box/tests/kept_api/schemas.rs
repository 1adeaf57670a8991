//! Checks that nothing in the protobuf schemas is removed, renamed or renumbered, that no type changes, and that the
//! clients' released messages, enumerations and services do not grow.
//!
//! The messages of clients and of logs must remain for ever. Members talk only to members of neighbouring releases, so
//! `peers.txt` of releases before the previous one may be removed.

use crate::{List, check, gone, releases};
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use prost_reflect::{DescriptorPool, FieldDescriptor, MethodDescriptor};
use std::collections::BTreeSet;

const PEERS: &str = "oarlock.internal.peer.";
/// Folders in `tests/kept` from before release 0.4.0, which has added fields to their messages.
const OUTGROWN: [&str; 4] = ["55f00a4", "0.2.0", "0.3.0", "0.4.0"];

#[test]
fn schemas_only_grow() {
    let (schemas, peers) = today().into_iter().partition(|line| !line.contains(PEERS));
    check("schemas.txt", &schemas, gone);
    check("peers.txt", &peers, gone);
}

/// Rust programs list all fields in a literal, all values in a `match`, and all calls in an implementation.
#[test]
fn what_clients_got_with_a_release_does_not_grow() {
    let mut releases = releases();
    releases.retain(|release| !OUTGROWN.iter().any(|folder| release.ends_with(folder)));
    // The list of a new release is being written.
    if let Some(new) = std::env::var_os("OARLOCK_KEEP_API") {
        releases.retain(|release| !release.ends_with(&new));
    }
    assert!(!releases.is_empty());

    for release in releases {
        let released = std::fs::read_to_string(release.join("api/schemas.txt")).unwrap();
        let released: List = released.lines().map(str::to_owned).collect();
        assert_eq!(grown(&released, &today()), List::new(), "use a new service or metadata: proto/README.md");
    }
}

/// Returns the members that were added to the clients' messages, enumerations and services of `released`.
fn grown(released: &List, today: &List) -> List {
    let owners: BTreeSet<&str> = released.iter().filter_map(|line| owner(line)).collect();
    let added = today.difference(released).filter(|line| !line.contains(" oarlock.internal."));
    added.filter(|line| owner(line).is_some_and(|owner| owners.contains(owner))).cloned().collect()
}

/// Returns the message, enumeration or service that a line of the list belongs to.
fn owner(line: &str) -> Option<&str> {
    let mut words = line.split(' ');
    match (words.next()?, words.next()?) {
        ("field" | "call", member) => Some(member.rsplit_once('.')?.0),
        (_, name) => Some(name),
    }
}

#[test]
fn every_way_to_grow_is_noticed() {
    let list = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect::<List>();
    let released = list(&["message v.Empty", "enum v.Code OK = 0", "call v.Kv.Get v.Empty -> v.Empty"]);
    let breaking = list(&[
        "field v.Empty.key = 1 single bytes",
        "enum v.Code NEW = 1",
        "call v.Kv.Put v.Empty -> v.Empty",
    ]);
    let harmless =
        list(&["message v.New", "field v.New.key = 1 single bytes", "call v.Other.Get v.New -> v.Empty"]);
    assert_eq!(grown(&released, &(&(&released | &breaking) | &harmless)), breaking);
}

fn today() -> List {
    describe(&DescriptorPool::decode(oarlock_proto::DESCRIPTORS).expect("it is compiled in"))
}

/// Returns every call, message, field and enumeration value.
fn describe(pool: &DescriptorPool) -> List {
    let mut list = List::new();
    for service in pool.services() {
        list.extend(service.methods().map(|method| call(&method)));
    }
    for message in pool.all_messages() {
        list.insert(format!("message {}", message.full_name()));
        list.extend(message.fields().map(|it| field(&it)));
    }
    for kind in pool.all_enums() {
        let name = kind.full_name();
        list.extend(kind.values().map(|value| format!("enum {name} {} = {}", value.name(), value.number())));
    }
    list.retain(|line| !line.contains(" google.protobuf."));
    list
}

fn call(method: &MethodDescriptor) -> String {
    let stream = |is_stream| if is_stream { "stream " } else { "" };
    let (from, to) = (stream(method.is_client_streaming()), stream(method.is_server_streaming()));
    let (asked, told) = (method.input(), method.output());
    format!("call {} {from}{} -> {to}{}", method.full_name(), asked.full_name(), told.full_name())
}

/// Returns number, type and cardinality of a field, and its JSON name if it differs.
fn field(field: &FieldDescriptor) -> String {
    let written = field.field_descriptor_proto();
    let kind = match written.type_name() {
        "" => written.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        name => name.trim_start_matches('.').to_owned(),
    };
    let one_of = field.containing_oneof().filter(|group| !group.is_synthetic());
    let how = match one_of {
        Some(group) => format!("one of {}", group.name()),
        None if field.is_list() || field.is_map() => "repeated".to_owned(),
        None if written.proto3_optional() => "optional".to_owned(),
        None => "single".to_owned(),
    };
    let json = if field.json_name() == field.name() { "" } else { field.json_name() };
    format!("field {} = {} {how} {kind} {json}", field.full_name(), field.number()).trim_end().to_owned()
}

/// Returns the errors after this change of `kv.proto`.
fn broken_by(change: fn(&mut FileDescriptorProto)) -> String {
    let pool = DescriptorPool::decode(oarlock_proto::DESCRIPTORS).expect("it is compiled in");
    let mut file: Vec<_> = pool.file_descriptor_protos().cloned().collect();
    change(file.iter_mut().find(|file| file.name() == "oarlock/v1/kv.proto").expect("it is there"));
    let changed = DescriptorPool::from_file_descriptor_set(FileDescriptorSet { file });
    let broken = gone(&describe(&pool), &describe(&changed.expect("it fits together")));
    broken.into_iter().collect::<Vec<_>>().join("; ")
}

/// Returns the field `PutRequest.key`.
fn key(kv: &mut FileDescriptorProto) -> &mut FieldDescriptorProto {
    let put = kv.message_type.iter_mut().find(|message| message.name() == "PutRequest");
    &mut put.expect("it is there").field[0]
}

#[test]
fn every_way_to_break_a_schema_is_noticed() {
    let was = "gone: field oarlock.v1.PutRequest.key = 1 single bytes";
    assert_eq!(broken_by(|kv| key(kv).number = Some(99)), was);
    assert_eq!(broken_by(|kv| key(kv).name = Some("name".into())), was);
    assert_eq!(broken_by(|kv| key(kv).json_name = Some("name".into())), was);
    assert_eq!(broken_by(|kv| key(kv).set_type(Type::String)), was);
    assert_eq!(broken_by(|kv| key(kv).set_label(Label::Repeated)), was);
    let removed = broken_by(|kv| kv.message_type.iter_mut().for_each(|message| message.field.truncate(7)));
    assert!(removed.contains("PutRequest.options = 8 single oarlock.v1.WriteOptions"), "{removed}");

    let was = "gone: call oarlock.v1.Kv.Range oarlock.v1.RangeRequest -> oarlock.v1.RangeResponse";
    assert_eq!(broken_by(|kv| drop(kv.service[0].method.remove(0))), was);
    assert_eq!(broken_by(|kv| kv.service[0].method[0].server_streaming = Some(true)), was);

    let equal = "gone: enum oarlock.v1.Compare.Op EQUAL = 0";
    let renamed = broken_by(|kv| {
        let compare = kv.message_type.iter_mut().find(|message| message.name() == "Compare");
        compare.expect("it is there").enum_type[0].value[0].name = Some("SAME".into());
    });
    assert_eq!(renamed, equal);

    let grown = broken_by(|kv| {
        let new = FieldDescriptorProto { name: Some("new".into()), number: Some(99), ..key(kv).clone() };
        kv.message_type[0].field.push(new);
    });
    assert_eq!(grown, "", "an addition removes nothing");
}
