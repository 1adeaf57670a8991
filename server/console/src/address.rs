//! Addresses of pages, and the fields of queries and forms. Names are bytes, and need not be UTF-8.

use crate::error::{PageError, PageResult};
use crate::proxy::ProxyPrefix;
use bytes::Bytes;
use maud::Render;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};
use std::str::FromStr;

/// Path below which the member serves all pages.
pub const ROOT: &str = "/console/";

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');

/// Address of a page of the console. Stored names appear only in its query, encoded.
#[derive(Clone, Debug)]
pub struct PageAddress(String);

/// Returns the address of a page, without a query.
pub fn page(path: &'static str) -> PageAddress {
    PageAddress(ProxyPrefix::current().before(ROOT) + path)
}

impl PageAddress {
    /// Adds a field to the query.
    pub fn with(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.0.push(if self.0.contains('?') { '&' } else { '?' });
        self.0.extend(percent_encode(name.as_bytes(), ENCODED));
        self.0.push('=');
        self.0.extend(percent_encode(value.as_ref(), ENCODED));
        self
    }

    /// Adds a number to the query.
    pub fn with_number(self, name: &str, value: u64) -> Self {
        self.with(name, value.to_string())
    }

    /// The address as text, which is ASCII.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Render for PageAddress {
    fn render_to(&self, buffer: &mut String) {
        self.0.render_to(buffer);
    }
}

/// Fields of a query or of a posted form.
#[derive(Clone, Debug, Default)]
pub struct FormFields(Vec<(Bytes, Bytes)>);

impl FormFields {
    /// Parses `application/x-www-form-urlencoded`.
    pub fn parse(encoded: &[u8]) -> Self {
        let decode = |part: &[u8]| {
            let spaced: Vec<u8> = part.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
            percent_decode(&spaced).collect::<Bytes>()
        };
        let fields = encoded.split(|byte| *byte == b'&').filter_map(|field| {
            let at = field.iter().position(|byte| *byte == b'=')?;
            Some((decode(&field[..at]), decode(&field[at + 1..])))
        });
        Self(fields.collect())
    }

    /// Returns a field; `None` if it is missing or empty.
    pub fn get(&self, name: &str) -> Option<Bytes> {
        self.0.iter().find(|(own, value)| own == name && !value.is_empty()).map(|(_, value)| value.clone())
    }

    /// Returns a field, which is empty if it is missing.
    pub fn bytes(&self, name: &str) -> Bytes {
        self.get(name).unwrap_or_default()
    }

    /// Returns a field as text, which is empty if it is missing.
    pub fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(&self.bytes(name)).into_owned()
    }

    /// Returns a field that must be there.
    pub fn required(&self, name: &str) -> PageResult<Bytes> {
        self.get(name).ok_or_else(|| missing(name))
    }

    /// Parses a field that may be missing.
    pub fn number<T: FromStr>(&self, name: &str) -> PageResult<Option<T>> {
        let wrong = |_| PageError::Invalid(format!("The field “{name}” must be a whole number."));
        self.get(name).map(|_| self.text(name).trim().parse().map_err(wrong)).transpose()
    }

    /// Parses a field that must be there.
    pub fn required_number(&self, name: &str) -> PageResult<u64> {
        self.number(name)?.ok_or_else(|| missing(name))
    }
}

fn missing(name: &str) -> PageError {
    PageError::Invalid(format!("The field “{name}” is missing."))
}
