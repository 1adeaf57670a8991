//! Decodes the objects that Kubernetes stores as protobuf.
//!
//! The console has none of their schemas. So it names the fields of the metadata, which all kinds share, and shows the
//! others by their numbers, as `protoc --decode_raw` does.

use crate::text::printable;
use prost::encoding::decode_varint;

/// Start of each stored object.
const MAGIC: &[u8] = b"k8s\0";
/// Depth below which messages are shown as bytes.
const DEPTH_MAX: usize = 16;

/// Numbers and names of a message's fields.
type FieldNames = &'static [(u64, &'static str)];

const TYPE_FIELDS: FieldNames = &[(1, "apiVersion"), (2, "kind")];
const OBJECT_FIELDS: FieldNames = &[(1, "metadata")];
const METADATA_FIELDS: FieldNames = &[
    (1, "name"),
    (2, "generateName"),
    (3, "namespace"),
    (5, "uid"),
    (7, "generation"),
    (8, "creationTimestamp"),
    (9, "deletionTimestamp"),
    (11, "labels"),
    (12, "annotations"),
    (13, "ownerReferences"),
    (14, "finalizers"),
    (17, "managedFields"),
];

/// Value of a field, as far as the encoding tells its type.
enum ProtobufField<'v> {
    Number(u64),
    Bytes(&'v [u8]),
}

/// Returns an object as indented lines; `None` if the value is no such object.
pub fn decoded(value: &[u8]) -> Option<Vec<u8>> {
    let envelope = fields(value.strip_prefix(MAGIC)?)?;
    let mut text = Vec::new();
    for (wanted, names) in [(1, TYPE_FIELDS), (2, OBJECT_FIELDS)] {
        let (_, field) = envelope.iter().find(|(number, _)| *number == wanted)?;
        let ProtobufField::Bytes(message) = field else { return None };
        write_fields(&mut text, &fields(message)?, names, 0);
    }
    Some(text)
}

/// Splits a message into its fields; `None` if the bytes are no message.
fn fields(mut bytes: &[u8]) -> Option<Vec<(u64, ProtobufField<'_>)>> {
    let mut found = Vec::new();
    while !bytes.is_empty() {
        let tag = decode_varint(&mut bytes).ok().filter(|tag| tag >> 3 > 0)?;
        let length = match tag & 7 {
            0 => {
                found.push((tag >> 3, ProtobufField::Number(decode_varint(&mut bytes).ok()?)));
                continue;
            }
            1 => 8,
            2 => usize::try_from(decode_varint(&mut bytes).ok()?).ok()?,
            5 => 4,
            _ => return None,
        };
        let (content, rest) = bytes.split_at_checked(length)?;
        found.push((tag >> 3, ProtobufField::Bytes(content)));
        bytes = rest;
    }
    Some(found)
}

fn write_fields(text: &mut Vec<u8>, message: &[(u64, ProtobufField<'_>)], names: FieldNames, depth: usize) {
    for (number, field) in message {
        let known = names.iter().find(|(own, _)| own == number);
        let name = known.map_or_else(|| number.to_string(), |(_, name)| (*name).to_owned());
        let label = format!("{}{name}:", "  ".repeat(depth));
        let bytes = match field {
            ProtobufField::Number(value) => {
                text.extend(format!("{label} {}\n", value.cast_signed()).bytes());
                continue;
            }
            // Kubernetes writes all fields that are not set as empty ones.
            ProtobufField::Bytes([]) => continue,
            ProtobufField::Bytes(bytes) => *bytes,
        };
        text.extend(label.bytes());
        let may_be_message = depth < DEPTH_MAX && printable(bytes).is_none();
        match may_be_message.then(|| fields(bytes)).flatten() {
            Some(inner) => {
                text.push(b'\n');
                write_fields(text, &inner, if name == "metadata" { METADATA_FIELDS } else { &[] }, depth + 1);
            }
            None => text.extend([b" ".as_slice(), bytes, b"\n"].concat()),
        }
    }
}
