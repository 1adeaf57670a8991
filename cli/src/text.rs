//! Parsing of arguments, and of text from files and standard input.

use crate::error::CommandError;
use oarlock_client::Client;
use oarlock_client::wire::Member;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub use oarlock_text::{id, list, time, unquoted};

/// A value that was given as an argument; `-` reads it from standard input.
pub fn value_or_stdin(word: String) -> Result<Vec<u8>, CommandError> {
    if word == "-" { stdin() } else { Ok(word.into_bytes()) }
}

fn stdin() -> Result<Vec<u8>, CommandError> {
    let mut value = Vec::new();
    let read = std::io::stdin().lock().read_to_end(&mut value);
    read.map_err(|error| CommandError::Local(format!("cannot read standard input: {error}")))?;
    Ok(value)
}

/// Text of a file, or of standard input without one, in any encoding that editors and shells write.
pub fn read_file_or_stdin(file: Option<&Path>) -> Result<String, CommandError> {
    let (name, bytes) = match file {
        Some(file) => {
            let bytes = std::fs::read(file).map_err(|error| CommandError::local("read", file, error))?;
            (file.display().to_string(), bytes)
        }
        None => ("standard input".into(), stdin()?),
    };
    decode(&bytes).map_err(|why| CommandError::Usage(format!("{name} {why}")))
}

/// Decodes UTF-8, with or without a byte-order mark, or UTF-16 with one.
fn decode(bytes: &[u8]) -> Result<String, String> {
    let wide = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]]));
        let text: Result<String, _> = char::decode_utf16(units).collect();
        text.ok()
            .filter(|_| bytes.len().is_multiple_of(2))
            .ok_or_else(|| "is cut off or damaged: no UTF-16".to_owned())
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => narrow(rest),
        _ => narrow(bytes),
    }
}

fn narrow(bytes: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        format!("is neither UTF-8 nor UTF-16 (line {line}); save it as UTF-8")
    });
    text.map(str::to_owned)
}

/// Quotes a word for a shell if necessary.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-:@%+=".contains(c);
    if !word.is_empty() && !word.starts_with('-') && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// The name of this machine; empty if it cannot be read.
pub fn host_name() -> String {
    let ask_uname = |_| std::process::Command::new("uname").arg("-n").output().map(|ran| ran.stdout);
    let name = std::fs::read("/proc/sys/kernel/hostname").or_else(ask_uname).unwrap_or_default();
    String::from_utf8_lossy(&name).trim().to_owned()
}

/// True if a shell would find a program for this word.
pub fn is_program(word: &str) -> bool {
    let is_executable = |path: &Path| {
        path.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
    };
    if word.contains('/') {
        return is_executable(word.as_ref());
    }
    let places = std::env::var_os("PATH").unwrap_or_default();
    !word.is_empty() && std::env::split_paths(&places).any(|place| is_executable(&place.join(word)))
}

/// The id of the member that `word` names, by its hexadecimal id or its name.
pub async fn member_id(client: &Client, word: &str) -> Result<u64, CommandError> {
    find_member(&client.members().await?, word)
}

fn find_member(members: &[Member], word: &str) -> Result<u64, CommandError> {
    let id = u64::from_str_radix(word.trim_start_matches("0x"), 16).ok();
    let matching: Vec<&Member> =
        members.iter().filter(|member| Some(member.id) == id || member.name == word).collect();
    let all = |members: &[&Member]| {
        let of = |member: &&Member| {
            let urls = member.peer_urls.join(" ");
            format!(
                "{:x} ({}, {urls})",
                member.id,
                if member.name.is_empty() { "no name" } else { &member.name }
            )
        };
        members.iter().map(of).collect::<Vec<_>>().join(", ")
    };
    match matching.as_slice() {
        [one] => Ok(one.id),
        [] => {
            let known = all(&members.iter().collect::<Vec<_>>());
            Err(CommandError::NotFound(format!("there is no member {word:?}; there are {known}")))
        }
        several => Err(CommandError::Usage(format!(
            "{word:?} can be {}; nothing was done. Name the one you mean by its id",
            all(several)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_in_the_forms_that_are_written() {
        let text = "put /ü x\n";
        let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let little = [&[0xff, 0xfe][..], &wide(u16::to_le_bytes)].concat();
        let big = [&[0xfe, 0xff][..], &wide(u16::to_be_bytes)].concat();
        let marked = [&[0xef, 0xbb, 0xbf][..], text.as_bytes()].concat();
        for bytes in [text.as_bytes(), &marked, &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert!(decode(b"a\nb\xfc").expect_err("latin 1").contains("line 2"));
        assert!(decode(&little[..little.len() - 1]).is_err());
    }

    #[test]
    fn a_program_is_found_as_a_shell_finds_it() {
        assert!(is_program("sh") && is_program("/bin/sh"));
        assert!(!is_program("") && !is_program("/bin") && !is_program("no-such-program"));
    }

    #[test]
    fn a_name_that_two_members_have_is_refused_with_both_ids() {
        let member = |id, name: &str| Member { id, name: name.into(), ..Member::default() };
        let members = [member(0xa, "n1"), member(0xb, "n2"), member(0xc, "n2"), member(0xd, "a")];
        assert_eq!(find_member(&members, "n1").expect("one"), 0xa);
        assert_eq!(find_member(&members, "c").expect("one"), 0xc);
        let refused = find_member(&members, "n2").expect_err("two").to_string();
        assert!(refused.contains("b (n2") && refused.contains("c (n2"), "{refused}");
        // The name of one member may look like the id of another.
        assert!(matches!(find_member(&members, "a"), Err(CommandError::Usage(_))));
        assert!(matches!(find_member(&members, "n3"), Err(CommandError::NotFound(_))));
    }

    #[test]
    fn a_shell_takes_what_is_quoted_as_it_was() {
        for (word, expected) in [("/a", "/a"), ("", "''"), ("it's", r"'it'\''s'"), ("-x", "'-x'")] {
            assert_eq!(shell_word(word), expected);
        }
    }
}
