//! Streaming parser for the files of `oarlock export`, `etcdctl get -w json` and `consul kv export`.

use super::sort::{KeySorter, SortedFileKeys};
use super::{FORMAT_VERSION, VALUE_BYTES_MAX, encoding};
use crate::commands::bulk_write::temporary_file_error;
use crate::commands::history::short_value;
use crate::error::CommandError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::error::Category;
use std::cell::Cell;
use std::fmt;
use std::io::{self, BufReader, ErrorKind, Read};

const ACCEPTED: &str = "the JSON of `oarlock export`, `etcdctl get -w json` or `consul kv export`";
/// Maximum length of one key's part of a file. JSON has up to six characters for a byte.
const ENTRY_BYTES_MAX: usize = 6 * VALUE_BYTES_MAX + 1024 * 1024;

/// Content of a file that was read to its end.
pub struct KeyFile {
    /// The keys with their values.
    pub keys: SortedFileKeys,
    /// Statements of the file about its keys, such as their prefix.
    pub facts: KeyFileFacts,
}

/// Everything in a file besides keys and values.
#[derive(Default)]
pub struct KeyFileFacts {
    /// The exported prefix. Only Oarlock's own files have it.
    pub prefix: Option<String>,
    /// True if etcd had more keys in the range than the file has.
    pub is_partial: bool,
    /// Number of etcd's keys that were left out, because they have a lease.
    pub with_lease: u64,
    /// Number of Consul's keys whose flags are dropped.
    pub with_flags: u64,
    /// Number of Consul's folders: keys that end with a slash, and have no value.
    pub folders: u64,
}

/// Reads a whole file. `name` is for messages.
pub fn read(file: impl Read + 'static, name: &str) -> Result<KeyFile, CommandError> {
    let refused = |cause: String| CommandError::Usage(format!("cannot import {name}: {cause}"));
    let unreadable = |error: io::Error| match error.kind() {
        ErrorKind::InvalidData => refused(error.to_string()),
        _ => CommandError::Local(format!("cannot read {name}: {error}")),
    };
    let entry_bytes = Cell::new(0);
    let text = EntryLimit { text: encoding::to_utf8(file).map_err(unreadable)?, entry_bytes: &entry_bytes };
    let mut json = serde_json::Deserializer::from_reader(BufReader::new(text));
    let mut parser = KeyFileParser {
        sorter: KeySorter::default(),
        sort_error: None,
        facts: KeyFileFacts::default(),
        entry_bytes: &entry_bytes,
        entries: 0,
        entries_with_value: 0,
    };
    let parsed = de::Deserializer::deserialize_any(&mut json, &mut parser).and_then(|()| json.end());
    if let Some(error) = parser.sort_error {
        return Err(temporary_file_error(error));
    }
    match parsed {
        Ok(()) => {
            Ok(KeyFile { keys: parser.sorter.finish().map_err(temporary_file_error)?, facts: parser.facts })
        }
        Err(error) if error.is_io() => Err(unreadable(error.into())),
        Err(error) => Err(refused(cause(&error))),
    }
}

fn cause(error: &serde_json::Error) -> String {
    let line = error.line();
    match error.classify() {
        Category::Eof if line == 1 && error.column() == 0 => "it is empty".to_owned(),
        Category::Eof => format!("it is cut off at line {line}"),
        Category::Syntax if error.to_string().starts_with("invalid unicode") => {
            format!("line {line} is neither UTF-8 nor UTF-16; save the file as UTF-8")
        }
        Category::Syntax => format!("it is not valid JSON ({error}). Import reads {ACCEPTED}"),
        Category::Data | Category::Io => error.to_string(),
    }
}

/// Reader that fails once one entry is too long, because the JSON parser holds each string in memory.
struct EntryLimit<'a> {
    text: Box<dyn Read>,
    /// Bytes since the end of the last entry.
    entry_bytes: &'a Cell<usize>,
}

impl Read for EntryLimit<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.entry_bytes.get() > ENTRY_BYTES_MAX {
            let cause = format!("it has a value above the limit of {VALUE_BYTES_MAX} bytes");
            return Err(io::Error::new(ErrorKind::InvalidData, cause));
        }
        let count = self.text.read(buffer)?;
        self.entry_bytes.set(self.entry_bytes.get() + count);
        Ok(count)
    }
}

/// A key in a file of Oarlock. Key and value are each given in one of two ways.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportedEntry {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

/// A key in a file of etcd, with key and value in base64. An empty value and a lease of 0 are omitted.
#[derive(Deserialize)]
struct EtcdEntry {
    key: String,
    value: Option<String>,
    lease: Option<Value>,
}

/// A key in a file of Consul, with its value in base64.
#[derive(Deserialize)]
struct ConsulEntry {
    key: Option<String>,
    flags: Option<u64>,
    value: Option<String>,
}

/// Visitor of a whole file, which passes each key on as soon as it is read.
struct KeyFileParser<'a> {
    sorter: KeySorter,
    /// Failure of a temporary file, which is no fault of the parsed file.
    sort_error: Option<io::Error>,
    facts: KeyFileFacts,
    entry_bytes: &'a Cell<usize>,
    entries: u64,
    /// Number of etcd's entries that have a value.
    entries_with_value: u64,
}

impl KeyFileParser<'_> {
    fn add(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), String> {
        if value.len() > VALUE_BYTES_MAX {
            let key = short_value(&key);
            return Err(format!("the limit is {VALUE_BYTES_MAX} bytes, but {key} has {}", value.len()));
        }
        self.sorter.add(key.into(), value.into()).map_err(|error| self.sort_error.insert(error).to_string())
    }

    fn add_exported(&mut self, entry: ExportedEntry) -> Result<(), String> {
        let bytes = |name: &str, text: Option<String>, coded: Option<String>| match (text, coded) {
            (Some(text), None) => Ok(text.into_bytes()),
            (None, Some(coded)) => decode(&format!("{name}_base64"), &coded),
            _ => Err(format!("an entry needs either \"{name}\" or \"{name}_base64\"")),
        };
        self.add(bytes("key", entry.key, entry.key_base64)?, bytes("value", entry.value, entry.value_base64)?)
    }

    fn add_etcd(&mut self, entry: EtcdEntry) -> Result<(), String> {
        self.entries_with_value += u64::from(entry.value.is_some());
        if entry.lease.is_some_and(|lease| number(&lease) != Some(0)) {
            self.facts.with_lease += 1;
            return Ok(());
        }
        self.add(decode("key", &entry.key)?, decode("value", &entry.value.unwrap_or_default())?)
    }

    fn add_consul(&mut self, entry: ConsulEntry) -> Result<(), String> {
        // Without the flags, the list may be of another origin, and a value such as "true" only looks like base64.
        let ConsulEntry { key: Some(key), flags: Some(flags), value: Some(value) } = entry else {
            return Err("a list must be that of `consul kv export`, but an entry lacks \"key\", \"flags\" or \"value\""
                .to_owned());
        };
        self.facts.with_flags += u64::from(flags != 0);
        self.facts.folders += u64::from(key.ends_with('/') && value.is_empty());
        self.add(key.into_bytes(), decode("value", &value)?)
    }

    /// Checks the fields of a document of Oarlock.
    fn finish_exported(&self, fields: &[String], version: Option<u64>) -> Result<(), String> {
        if let Some(version) = version.filter(|version| *version != FORMAT_VERSION) {
            return Err(format!("it has format {version}, which needs a newer oarlock"));
        }
        match EXPORTED_FIELDS.iter().find(|wanted| !fields.iter().any(|field| field == *wanted)) {
            Some(missing) => Err(format!("it lacks the field \"{missing}\"")),
            None => Ok(()),
        }
    }

    /// Checks a document of etcd. `count` is the number of keys in the range that was read.
    fn finish_etcd(&mut self, count: Option<u64>) -> Result<(), String> {
        if self.entries > 0 && self.entries_with_value == 0 {
            return Err("no key has a value; run etcdctl without --keys-only".to_owned());
        }
        self.facts.is_partial |= count.is_some_and(|count| count > self.entries);
        Ok(())
    }
}

const EXPORTED_FIELDS: [&str; 3] = ["oarlock_export", "prefix", "keys"];
const ETCD_FIELDS: [&str; 4] = ["header", "kvs", "more", "count"];

impl<'de> Visitor<'de> for &mut KeyFileParser<'_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(ACCEPTED)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, entries: A) -> Result<(), A::Error> {
        EntryList { parser: self, add: KeyFileParser::add_consul }.visit_seq(entries)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut document: A) -> Result<(), A::Error> {
        let mut fields: Vec<String> = Vec::new();
        let mut version = None;
        let mut count = None;
        while let Some(field) = document.next_key::<String>()? {
            match field.as_str() {
                _ if fields.contains(&field) => {
                    return Err(de::Error::custom(format!("it has the field \"{field}\" twice")));
                }
                "oarlock_export" => version = Some(document.next_value::<u64>()?),
                "prefix" => self.facts.prefix = Some(document.next_value()?),
                "keys" => {
                    document.next_value_seed(EntryList { parser: self, add: KeyFileParser::add_exported })?;
                }
                "kvs" => {
                    document.next_value_seed(EntryList { parser: self, add: KeyFileParser::add_etcd })?
                }
                "more" => self.facts.is_partial = document.next_value()?,
                "count" => count = number(&document.next_value::<Value>()?),
                "header" => {
                    document.next_value::<IgnoredAny>()?;
                }
                _ => {
                    let field = short_value(field.as_bytes());
                    return Err(de::Error::custom(format!(
                        "it is not {ACCEPTED}: unknown field \"{field}\""
                    )));
                }
            }
            fields.push(field);
        }
        let are_all_of = |known: &[&str]| fields.iter().all(|field| known.contains(&field.as_str()));
        let checked = if are_all_of(&EXPORTED_FIELDS) {
            self.finish_exported(&fields, version)
        } else if are_all_of(&ETCD_FIELDS) {
            self.finish_etcd(count)
        } else {
            Err("it mixes fields of Oarlock and of etcd".to_owned())
        };
        checked.map_err(de::Error::custom)
    }
}

/// Visitor of the list of keys in a file.
struct EntryList<'a, 'b, Entry> {
    parser: &'a mut KeyFileParser<'b>,
    add: fn(&mut KeyFileParser<'b>, Entry) -> Result<(), String>,
}

impl<'de, Entry: Deserialize<'de>> Visitor<'de> for EntryList<'_, '_, Entry> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a list of keys")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(entry) = entries.next_element::<Entry>()? {
            self.parser.entry_bytes.set(0);
            self.parser.entries += 1;
            (self.add)(self.parser, entry).map_err(de::Error::custom)?;
        }
        Ok(())
    }
}

impl<'de, Entry: Deserialize<'de>> DeserializeSeed<'de> for EntryList<'_, '_, Entry> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

fn decode(field: &str, coded: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(coded).map_err(|_| format!("\"{field}\" is not in base64"))
}

/// Reads a number of etcd. `etcdctl` writes it as a number, and etcd's HTTP gateway as a string.
fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}
