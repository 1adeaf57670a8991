//! Converts a large reply to JSON in pieces, each when the client has taken the one before.
//!
//! Converted at once, a list of small keys would take ten times the memory of its encoding, and block its thread.

use super::schema::to_json;
use super::workers;
use axum::BoxError;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

/// Approximate number of encoded bytes that are converted at a time.
pub(super) const PIECE_BYTES: usize = 64 << 10;

/// The text of a message. Elements of a repeated field must be adjacent, as they are in all of this server's replies.
pub(super) struct JsonPieces {
    /// Objects that are begun, the innermost last.
    open: Vec<OpenJsonObject>,
    /// Rest of a large value of bytes whose text is begun.
    open_value: Bytes,
    text: Vec<u8>,
}

struct OpenJsonObject {
    schema: MessageDescriptor,
    /// Encoded fields that are not converted yet.
    rest: Bytes,
    /// Field that was written last. If it is a list, its closing bracket is missing.
    last: Option<FieldDescriptor>,
}

impl JsonPieces {
    pub(super) fn new(schema: MessageDescriptor, message: Bytes) -> Self {
        Self {
            open: vec![OpenJsonObject { schema, rest: message, last: None }],
            open_value: Bytes::new(),
            text: b"{".to_vec(),
        }
    }

    /// Returns the pieces, each converted by one of the [`workers`].
    pub(super) fn into_stream(self) -> impl Stream<Item = Result<Bytes, BoxError>> {
        stream::unfold(self, |mut pieces| workers::run(move || Some((pieces.next()?, pieces)))).fuse()
    }

    /// Writes some values of one field, or the beginning or end of an object.
    fn step(&mut self) -> Result<(), BoxError> {
        if !self.open_value.is_empty() {
            self.continue_value();
            return Ok(());
        }
        let Some(object) = self.open.last_mut() else { return Ok(()) };
        if object.rest.is_empty() {
            object.end_list(&mut self.text);
            self.text.push(b'}');
            self.open.pop();
            return Ok(());
        }

        let (field, mut values) = object.take_values()?;
        if let Kind::Message(schema) = field.kind()
            && values.len() > PIECE_BYTES
            && !field.is_map()
        {
            decode_key(&mut values)?;
            decode_varint(&mut values)?;
            object.begin_value(field, &mut self.text);
            self.text.push(b'{');
            self.open.push(OpenJsonObject { schema, rest: values, last: None });
            return Ok(());
        }
        if field.kind() == Kind::Bytes && values.len() > PIECE_BYTES {
            decode_key(&mut values)?;
            decode_varint(&mut values)?;
            object.begin_value(field, &mut self.text);
            self.text.push(b'"');
            self.open_value = values;
            return Ok(());
        }

        // The text is `{"name":value}` or `{"name":[values]}`, or `{}` for a default value.
        let alone = to_json(object.schema.clone(), values)?;
        let bracket = usize::from(field.is_list());
        let start = r#"{"":"#.len() + field.name().len() + bracket;
        if let Some(values) = alone.get(start..alone.len() - 1 - bracket) {
            object.begin_value(field, &mut self.text);
            self.text.extend_from_slice(values);
        }
        Ok(())
    }

    /// Writes a part of the open value. Parts are multiples of three bytes, so that only the last one has padding.
    fn continue_value(&mut self) {
        let part = self.open_value.split_to(self.open_value.len().min(PIECE_BYTES / 4 * 3));
        self.text.extend_from_slice(BASE64_STANDARD.encode(part).as_bytes());
        if self.open_value.is_empty() {
            self.text.push(b'"');
        }
    }
}

impl OpenJsonObject {
    /// Takes values of the next field. Only a single value or a map may be larger than a piece.
    fn take_values(&mut self) -> Result<(FieldDescriptor, Bytes), BoxError> {
        let (number, _) = decode_key(&mut &self.rest[..])?;
        let field = self.schema.get_field(number).ok_or("a reply has a field that its schema lacks")?;

        let mut unread = &self.rest[..];
        let mut length = 0;
        while !unread.is_empty() {
            let (next, wire_type) = decode_key(&mut unread)?;
            skip_field(wire_type, next, &mut unread, DecodeContext::default())?;
            let end = self.rest.len() - unread.len();
            if next != number || (length > 0 && end > PIECE_BYTES && !field.is_map()) {
                break;
            }
            length = end;
        }
        Ok((field, self.rest.split_to(length)))
    }

    /// Writes what separates a value of `field` from the value before.
    fn begin_value(&mut self, field: FieldDescriptor, text: &mut Vec<u8>) {
        if self.last.as_ref() == Some(&field) {
            return text.push(b',');
        }
        self.end_list(text);
        let comma = if self.last.is_some() { "," } else { "" };
        let bracket = if field.is_list() { "[" } else { "" };
        text.extend_from_slice(format!(r#"{comma}"{}":{bracket}"#, field.name()).as_bytes());
        self.last = Some(field);
    }

    fn end_list(&self, text: &mut Vec<u8>) {
        if self.last.as_ref().is_some_and(FieldDescriptor::is_list) {
            text.push(b']');
        }
    }
}

impl Iterator for JsonPieces {
    type Item = Result<Bytes, BoxError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.open.last()?;
        while !self.open.is_empty() && self.text.len() < PIECE_BYTES {
            if let Err(error) = self.step() {
                self.open.clear();
                return Some(Err(error));
            }
        }
        Some(Ok(std::mem::take(&mut self.text).into()))
    }
}
