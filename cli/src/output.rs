//! Results on standard output, as text, JSON or YAML, and messages on standard error.

use crate::args::{self, OutputFormat};
use crate::error::CommandError;
use crate::output_queue::{OutputQueue, STDERR, STDOUT};
use base64::Engine;
use nix::sys::stat::fstat;
use oarlock_client::{KeyValue, WatchEvent};
use serde_json::{Map, Value, json};
use std::io::{IsTerminal, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The format that `--output` chose.
static FORMAT: OnceLock<OutputFormat> = OnceLock::new();

/// Sets the format in which [`print_json`] prints.
pub fn set_format(format: OutputFormat) {
    FORMAT.get_or_init(|| format);
}

/// True if this program goes on when the reader of its output has gone.
static CONTINUES_WITHOUT_READER: AtomicBool = AtomicBool::new(false);

/// Makes this program discard its output, instead of ending, when the reader has gone.
pub fn continue_without_reader() {
    CONTINUES_WITHOUT_READER.store(true, Ordering::Relaxed);
}

/// True if all output goes through the queues.
static NEVER_WAITS: AtomicBool = AtomicBool::new(false);
/// Longest time for which queued messages delay other work, only to appear before its output.
const ORDER_DELAY_MAX: Duration = Duration::from_millis(100);

/// Makes this program drop the output that it cannot write, instead of waiting or ending. Commands that hold, supervise or
/// follow something call this first: their work matters more than their log.
pub fn never_wait() {
    NEVER_WAITS.store(true, Ordering::Relaxed);
}

/// Returns the queue for standard output. If both streams go to one file or terminal, one queue keeps their order.
fn result_queue() -> &'static OutputQueue {
    static IS_SHARED: OnceLock<bool> = OnceLock::new();
    let identity = |stream: BorrowedFd<'_>| fstat(stream).map(|file| (file.st_dev, file.st_ino));
    let is_shared = || identity(std::io::stdout().as_fd()) == identity(std::io::stderr().as_fd());
    if *IS_SHARED.get_or_init(is_shared) { &STDERR } else { &STDOUT }
}

/// Gives queued output a moment to be written, before another process writes to the same streams.
pub fn flush_briefly() {
    STDOUT.flush_within(ORDER_DELAY_MAX);
    STDERR.flush_within(ORDER_DELAY_MAX);
}

/// Writes queued output before this program ends, unless its stream is stuck.
pub fn flush_queues() {
    STDOUT.flush();
    STDERR.flush();
}

/// Prints a line of a supervised command's own output. Waits for room instead of dropping it, as the command itself would.
pub async fn pass_on(line: &str) {
    while result_queue().is_crowded() {
        tokio::time::sleep(ORDER_DELAY_MAX).await;
    }
    write_line(format_args!("{line}"));
}

/// Writes a line to standard error; `eprintln!` calls it.
pub fn write_message(message: std::fmt::Arguments<'_>) {
    let line = format!("{message}\n").into_bytes();
    if NEVER_WAITS.load(Ordering::Relaxed) {
        return STDERR.push(line);
    }
    let _ = std::io::stderr().write_all(&line);
}

/// Prints a warning about the command line, before it is known whether the command may wait for its output.
pub fn warn_early(warning: &str) {
    STDERR.push(format!("warning: {warning}\n").into_bytes());
    STDERR.flush();
}

/// Like `println!`, but ends this program quietly when the reader of its output has gone, as `head` does.
macro_rules! say {
    ($($part:tt)*) => { $crate::output::write_line(format_args!($($part)*)) };
}
pub(crate) use say;

/// Writes a line to standard output; [`say`] calls it.
pub fn write_line(line: std::fmt::Arguments<'_>) {
    write(format_args!("{line}\n"));
}

/// Writes text without a line break at its end.
pub fn write(text: std::fmt::Arguments<'_>) {
    write_bytes(text.to_string().as_bytes());
}

/// Ends this program if standard output cannot be written to, without an error if only its reader has gone.
fn end_if_unwritable(written: std::io::Result<()>) {
    if let Err(error) = written {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            if CONTINUES_WITHOUT_READER.load(Ordering::Relaxed) {
                return;
            }
            std::process::exit(0);
        }
        // The same exit code as for other failures of this machine.
        CommandError::Local(format!("cannot write to standard output: {error}")).report(args::wants_json());
        std::process::exit(1);
    }
}

/// Prints bytes as they are, without a line break at the end.
pub fn write_bytes(bytes: &[u8]) {
    if NEVER_WAITS.load(Ordering::Relaxed) {
        return result_queue().push(bytes.to_vec());
    }
    let mut out = std::io::stdout().lock();
    end_if_unwritable(out.write_all(bytes).and_then(|()| out.flush()));
}

/// Prints a line that is joined from pieces of any bytes. Keys and values go through [`terminal_safe`] first.
pub fn print_bytes_line(line: &[&[u8]]) {
    write_bytes(&[line.concat().as_slice(), b"\n"].concat());
}

/// A key or value for standard output: unchanged into a file or a pipe, escaped on a terminal, which could
/// take the bytes for control sequences.
pub fn terminal_safe(bytes: &[u8]) -> Vec<u8> {
    if std::io::stdout().is_terminal() { escaped(bytes).into_bytes() } else { bytes.to_vec() }
}

/// Bytes as text for people, such as in a table. Control characters and bytes that are not UTF-8 become
/// `\xNN`.
pub fn escaped(bytes: &[u8]) -> String {
    let is_harmless = |c: char| !c.is_control() || c == '\n' || c == '\t';
    let mut text = String::new();
    for c in lossless_text(bytes).chars() {
        if is_harmless(c) {
            text.push(c);
        } else {
            text.extend(c.to_string().bytes().map(|byte| format!("\\x{byte:02x}")));
        }
    }
    text
}

/// Like [`escaped`], but on one line: line breaks and tabs are escaped, too.
pub fn escaped_line(bytes: &[u8]) -> String {
    escaped(bytes).replace('\n', "\\n").replace('\t', "\\t")
}

/// A name as text, without loss: bytes that are not UTF-8 become `\xNN`.
pub fn lossless_text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    text
}

/// The id of a session as a JSON string, because many programs cannot represent integers above 2^53.
pub fn session_id(id: u64) -> Value {
    Value::String(id.to_string())
}

/// A time as JSON has it: milliseconds since 1970.
pub use oarlock_client::milliseconds::to_unix_ms as unix_ms;

/// Prints a result for programs, in the format that `--output` chose.
pub fn print_json(value: &Value) {
    write(format_args!("{}", formatted(value, FORMAT.get().copied().unwrap_or(OutputFormat::Json))));
}

fn formatted(value: &Value, format: OutputFormat) -> String {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter();
    match format {
        OutputFormat::Text | OutputFormat::Json => format!("{value}\n"),
        OutputFormat::Jsonl => items.map(|item| item.to_string() + "\n").collect(),
        OutputFormat::Yaml => items.map(crate::yaml::document).collect(),
    }
}

/// Prints a report of `oarlock bench`, which is text or JSON, in the format that `--output` chose.
pub fn write_report(report: std::fmt::Arguments<'_>) {
    let is_converted = matches!(FORMAT.get(), Some(OutputFormat::Jsonl | OutputFormat::Yaml));
    match is_converted.then(|| serde_json::from_str(&report.to_string())) {
        Some(Ok(value)) => print_json(&value),
        _ => write_line(report),
    }
}

/// Prints the version of this program.
pub fn print_version(is_json: bool) {
    let version = env!("CARGO_PKG_VERSION");
    if is_json { print_json(&json!({ "version": version })) } else { say!("oarlock {version}") }
}

/// Adds bytes to a JSON object: as text under `name`, and also in base64 under `{name}_base64` if they are
/// not UTF-8.
pub fn insert_bytes(into: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    into.insert(name.to_owned(), Value::String(String::from_utf8_lossy(bytes).into_owned()));
    if std::str::from_utf8(bytes).is_err() {
        let coded = base64::engine::general_purpose::STANDARD.encode(bytes);
        into.insert(format!("{name}_base64"), Value::String(coded));
    }
}

/// A record as JSON.
pub fn record_json(record: &KeyValue) -> Value {
    let mut object = Map::new();
    insert_bytes(&mut object, "key", &record.key);
    insert_bytes(&mut object, "value", &record.value);
    object.insert("create_revision".into(), json!(record.create_revision));
    object.insert("mod_revision".into(), json!(record.mod_revision));
    object.insert("version".into(), json!(record.version));
    object.insert("owner".into(), session_id(record.owner));
    Value::Object(object)
}

/// A change as JSON.
pub fn event_json(event: &WatchEvent) -> Value {
    json!({
        "event": if event.deleted { "delete" } else { "put" },
        "cause": event.cause.as_str_name().to_lowercase(),
        "session": session_id(event.session),
        "user": event.user,
        "session_owner": event.session_owner,
        "record": record_json(&event.record),
    })
}

/// A record as a line: key, value, and with `long` its revisions, version and owner.
pub fn record_line(record: &KeyValue, long: bool) -> Vec<u8> {
    let KeyValue { key, value: content, create_revision, mod_revision, version, owner } = record;
    let mut line = [terminal_safe(key), terminal_safe(content)].join(&b'\t');
    if long {
        let numbers =
            format!("\tcreated {create_revision}\tchanged {mod_revision}\tversion {version}\towner {owner}");
        line.extend(numbers.into_bytes());
    }
    line
}

/// A record whose key and value fit on one line, and differ wherever the original bytes differ.
pub fn escaped_record(record: KeyValue) -> KeyValue {
    let escape = |bytes: &[u8]| {
        let parts: Vec<String> = bytes.split(|byte| *byte == b'\\').map(escaped_line).collect();
        bytes::Bytes::from(parts.join(r"\\"))
    };
    KeyValue { key: escape(&record.key), value: escape(&record.value), ..record }
}

/// A number of bytes with a unit, for people.
pub fn human_bytes(count: u64) -> String {
    indicatif::HumanBytes(count).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_text_is_also_given_in_base64() {
        let odd = KeyValue { key: "k".into(), value: vec![0xff, 0x00].into(), ..KeyValue::default() };
        let document = record_json(&odd);
        assert_eq!(document["value_base64"], "/wA=");
        assert!(document.get("key_base64").is_none(), "text needs no second form");
    }

    #[test]
    fn nothing_is_lost_of_what_is_no_text() {
        assert_eq!(lossless_text(b"a\xff\x00b"), "a\\xff\0b");
        assert_eq!(escaped(b"a\xff\x1b[2J\tb\n"), "a\\xff\\x1b[2J\tb\n");
        let odd = KeyValue { key: "k".into(), value: vec![0xff, 0x00].into(), ..KeyValue::default() };
        if !std::io::stdout().is_terminal() {
            assert_eq!(record_line(&odd, false), b"k\t\xff\x00");
        }
    }

    #[test]
    fn json_lines_have_one_form_for_every_list() {
        let list = json!([{ "a": 1 }, { "a": 2 }]);
        assert_eq!(formatted(&list, OutputFormat::Json), "[{\"a\":1},{\"a\":2}]\n");
        assert_eq!(formatted(&list, OutputFormat::Jsonl), "{\"a\":1}\n{\"a\":2}\n");
        assert_eq!(formatted(&list[0], OutputFormat::Jsonl), "{\"a\":1}\n");
        assert_eq!(formatted(&json!([]), OutputFormat::Jsonl), "");
        assert_eq!(formatted(&list, OutputFormat::Yaml), "---\na: 1\n---\na: 2\n");
    }

    #[test]
    fn ids_survive_programs_whose_numbers_are_floats() {
        let record = record_json(&KeyValue { owner: (1 << 53) + 1, ..KeyValue::default() });
        assert_eq!(record["owner"], "9007199254740993");
    }
}
