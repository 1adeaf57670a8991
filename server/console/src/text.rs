//! Stored bytes, numbers and times as text for people.
//!
//! Bytes that a browser would hide, replace or obey appear as marked escapes: control characters, characters that
//! change the direction of text, and invalid UTF-8. So two different names never look the same because of them.

use maud::{Markup, html};
use oarlock_base::wall_clock::now_ms;
use std::time::{Duration, UNIX_EPOCH};

/// Bytes of markup after which a name is cut.
const NAME_BUDGET: usize = 600;
/// Number of bytes at the end of a long name that are always shown.
const NAME_END_BYTES: usize = 32;
/// Number of characters of a name in a page's title.
const TITLE_CHARACTERS: usize = 80;
/// Bytes of markup after which a message is cut.
const PROSE_BUDGET: usize = 1500;
/// Bytes of markup around an escape.
const ESCAPE_MARKUP: usize = 26;
/// Length of the longest name for which a command is shown.
const COMMAND_NAME_MAX: usize = 1024;
/// Last time that RFC 3339 can express, in milliseconds since 1970.
const TIME_MAX_MS: u64 = 253_402_300_799_000;

/// Returns whether a character is invisible, or changes how its neighbours are shown.
fn is_hidden(character: char) -> bool {
    character.is_control()
        || character.is_whitespace() && character != ' '
        || matches!(character, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}')
        || matches!(character, '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{ffff}')
        || matches!(character, '\u{e0000}'..='\u{e007f}')
}

fn escape(character: char) -> String {
    match character {
        '\n' | '\r' | '\t' => character.escape_default().to_string(),
        _ if character.is_ascii() => format!("\\x{:02x}", u32::from(character)),
        _ => character.escape_unicode().to_string(),
    }
}

/// Shows bytes in about `budget` bytes of markup, and says how many were left out.
pub fn visible(bytes: &[u8], keeps_lines: bool, budget: usize) -> Markup {
    let units = bytes
        .utf8_chunks()
        .flat_map(|chunk| chunk.valid().chars().map(Ok).chain(chunk.invalid().iter().map(|byte| Err(*byte))));
    // Runs of plain text and of escapes.
    let mut runs: Vec<(bool, String)> = Vec::new();
    let (mut cost, mut left) = (0, bytes.len());
    for unit in units {
        if cost >= budget {
            break;
        }
        left -= unit.map_or(1, char::len_utf8);
        let (is_escape, text) = match unit {
            Ok(plain @ ('\n' | '\t')) if keeps_lines => (false, plain.to_string()),
            Ok(hidden) if is_hidden(hidden) => (true, escape(hidden)),
            Ok(plain) => (false, plain.to_string()),
            Err(byte) => (true, format!("\\x{byte:02x}")),
        };
        cost += if matches!(unit, Ok('<' | '>' | '&' | '"')) { "&quot;".len() } else { text.len() };
        match runs.last_mut() {
            Some((kind, run)) if *kind == is_escape => run.push_str(&text),
            _ => {
                cost += if is_escape { ESCAPE_MARKUP } else { 0 };
                runs.push((is_escape, text));
            }
        }
    }
    html! {
        @for (is_escape, run) in &runs {
            @if *is_escape { span.esc { (run) } } @else { (run) }
        }
        @if left > 0 { span.cut { "… " (counted(left as u64, "more byte")) " " } }
    }
}

/// Returns the last position up to `at` that does not split a character of UTF-8.
pub fn character_start(bytes: &[u8], at: usize) -> usize {
    let is_start = |at: &usize| bytes.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    (at.saturating_sub(3)..=at).rev().find(is_start).unwrap_or(at)
}

/// Shows a name, isolated from the direction of the text around it. Spaces at its ends are escapes. A long name loses
/// its middle, because names often differ only at the end.
pub fn name(bytes: impl AsRef<[u8]>) -> Markup {
    let bytes = bytes.as_ref();
    let has_leading_space = bytes.starts_with(b" ");
    let bytes = &bytes[usize::from(has_leading_space)..];
    let has_trailing_space = bytes.ends_with(b" ");
    let bytes = &bytes[..bytes.len() - usize::from(has_trailing_space)];
    let is_long = bytes.len() > 3 * NAME_END_BYTES;
    let middle = if is_long { character_start(bytes, bytes.len() - NAME_END_BYTES) } else { bytes.len() };
    html! {
        bdi {
            @if has_leading_space { span.esc { "\\x20" } }
            (visible(&bytes[..middle], false, NAME_BUDGET))
            (visible(&bytes[middle..], false, NAME_BUDGET))
            @if has_trailing_space { span.esc { "\\x20" } }
        }
    }
}

/// Returns the end of a name as text without markup, for a page's title.
pub fn plain_name(bytes: &[u8]) -> String {
    let mut parts = Vec::new();
    for chunk in bytes.utf8_chunks() {
        parts.extend(
            chunk.valid().chars().map(|one| if is_hidden(one) { escape(one) } else { one.to_string() }),
        );
        parts.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    let skipped = parts.len().saturating_sub(TITLE_CHARACTERS);
    format!("{}{}", if skipped > 0 { "…" } else { "" }, parts[skipped..].concat())
}

/// Shows a message that may contain users' text.
pub fn prose(text: &str) -> Markup {
    visible(text.as_bytes(), false, PROSE_BUDGET)
}

/// Returns the bytes as text if they need no escape.
pub fn printable(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.chars().any(is_hidden))
}

/// Formats a number with commas between thousands.
pub fn number(value: u64) -> String {
    let digits = value.to_string();
    let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
    groups.join(",")
}

/// Formats a number of things whose plural ends with an s.
pub fn counted(count: u64, thing: &str) -> String {
    format!("{} {thing}{}", number(count), if count == 1 { "" } else { "s" })
}

/// Formats a size.
pub fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}

/// Formats a duration in its largest unit that has at least two, rounded down.
pub fn duration(ms: u64) -> String {
    match ms / 1000 {
        0 => format!("{ms} ms"),
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", number(seconds / 86_400)),
    }
}

/// Formats a time in UTC.
pub fn date(unix_ms: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(unix_ms.min(TIME_MAX_MS));
    humantime::format_rfc3339_seconds(time).to_string().replace('T', " ").replace('Z', " UTC")
}

/// Shows the distance of a time from now. Zero stands for a time that was not recorded.
pub fn relative(unix_ms: u64) -> Markup {
    let now = now_ms();
    html! {
        @if unix_ms == 0 { span.muted { "not recorded" } } @else {
            span.time title=(date(unix_ms)) {
                @if now.abs_diff(unix_ms) < 1000 { "now" }
                @else if unix_ms < now { (duration(now - unix_ms)) " ago" }
                @else { "in " (duration(unix_ms - now)) }
            }
        }
    }
}

/// Returns a command line for bash: `oarlock`, the words, and the names in quotes. It is empty if a name is very long,
/// contains a zero byte, at which the shell would cut it, or is binary where the command takes only UTF-8.
pub fn command(words: &str, names: &[&[u8]]) -> String {
    if names.iter().any(|name| name.contains(&0) || name.len() > COMMAND_NAME_MAX) {
        return String::new();
    }
    let takes_any_bytes =
        ["get", "put", "ls", "history"].contains(&words.split(' ').next().unwrap_or_default());
    if !takes_any_bytes && names.iter().any(|name| str::from_utf8(name).is_err()) {
        return String::new();
    }
    let end_of_flags = if names.iter().any(|name| name.starts_with(b"-")) { " --" } else { "" };
    let names: String = names.iter().map(|name| format!(" {}", quoted(name))).collect();
    format!("oarlock {words}{end_of_flags}{names}")
}

/// Quotes a word for bash.
pub fn quoted(word: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-:@%+,=".contains(byte);
    match printable(word) {
        Some(text) if !word.is_empty() && word.iter().all(is_plain) => text.to_owned(),
        Some(text) => format!("'{}'", text.replace('\'', r"'\''")),
        None => {
            let show = |byte: &u8| match is_plain(byte) {
                true => char::from(*byte).to_string(),
                false => format!("\\x{byte:02x}"),
            };
            format!("$'{}'", word.iter().map(show).collect::<String>())
        }
    }
}
