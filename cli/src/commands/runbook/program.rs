//! Finds the program that a shell command begins with, and the reasons why it could not be started.

use crate::text::is_program;
use std::io::Read;
use std::path::Path;

/// Number of bytes that Linux reads of a script's `#!` line.
const SHEBANG_BYTES_MAX: u64 = 256;

/// Returns whether a word means the same to the shell as to us: it has no quotes, variables or other syntax.
pub(super) fn is_plain(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "./_-".contains(c))
}

/// Returns the first program of a command, after comments and assignments such as `PGUSER=x`. Returns `None` where only
/// the shell can tell. The result is never a part of an assigned value, which may be a password.
pub(super) fn first_program(command: &str) -> Option<&str> {
    let mut rest = command.trim_start();
    loop {
        if rest.starts_with('#') {
            rest = rest.split_once('\n')?.1.trim_start();
            continue;
        }
        let (word, after) = rest.split_at(word_length(rest)?);
        match word.split_once('=') {
            Some((variable, _)) if is_plain(variable) && variable != "PATH" => {
                rest = after.trim_start_matches(|c: char| c.is_whitespace() || c == ';');
            }
            _ => return is_plain(word).then_some(word),
        }
    }
}

/// Returns the length of the first word, or `None` if it has substitutions or escapes, which can hide its end.
fn word_length(text: &str) -> Option<usize> {
    let mut quote = None;
    for (at, c) in text.char_indices() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some('\''), _) => {}
            (_, '\\' | '`' | '(' | '{') => return None,
            (None, '\'' | '"') => quote = Some(c),
            (None, _) if c.is_whitespace() || ";&|<>".contains(c) => return Some(at),
            _ => {}
        }
    }
    Some(text.len())
}

/// Returns the reason why the `#!` line of a script names no program. The shell would only say "not found".
pub(super) fn interpreter_problem(script: &Path) -> Option<String> {
    let mut start = Vec::new();
    std::fs::File::open(script).ok()?.take(SHEBANG_BYTES_MAX).read_to_end(&mut start).ok()?;
    let line = start.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    if line.ends_with(b"\r") {
        return Some("has Windows line ends (CRLF); save it with LF".to_owned());
    }
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_whitespace();
    let interpreter = words.next()?;
    let of_env = if interpreter.ends_with("/env") { words.next() } else { None };
    let of_env = of_env.filter(|word| is_plain(word) && !word.starts_with('-'));
    let missing = std::iter::once(interpreter).chain(of_env).find(|program| !is_program(program))?;
    Some(format!("needs {missing}, which is missing"))
}

/// Returns whether the shell would go on with a further line of a command after one has failed.
pub(super) fn has_unguarded_lines(command: &str) -> bool {
    let lines = command.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let is_continued = |line: &str| ["\\", "&&", "|"].iter().any(|end| line.ends_with(end));
    let ends: Vec<&str> = lines.filter(|line| !is_continued(line)).collect();
    ends.len() > 1 && !ends[0].starts_with("set -e")
}

/// Returns a warning for each way in which a command can go on after a failure, even under `sh -e`.
pub(super) fn failures_hidden_from_errexit(command: &str) -> Vec<&'static str> {
    const CONDITIONS: [&str; 6] = ["if", "elif", "while", "until", "!", "case"];
    let statements = statements(command);
    // The failure of a condition is no error, and `||` handles one.
    let is_unhandled = |statement: &&String| {
        let first = statement.split_whitespace().next().unwrap_or_default();
        !CONDITIONS.contains(&first) && !statement.contains("||")
    };
    // The patterns of `case` have a `|`, too.
    let has_pipe = |statement: &String| {
        let is_pattern = statement.contains(')') && !statement.contains('(');
        statement.contains('|') && !is_pattern
    };

    let mut warnings = Vec::new();
    if !command.contains("pipefail") && statements.iter().filter(is_unhandled).any(has_pipe) {
        warnings.push(
            "despite exit_on_error, only the last program of a pipe can fail the command. Use a file instead of the \
             pipe, or bash -o pipefail",
        );
    }
    // The exit code of the last statement is that of the command.
    if statements.iter().rev().skip(1).filter(is_unhandled).any(|statement| statement.contains("&&")) {
        warnings.push(
            "despite exit_on_error, the next line runs after a failure before &&. Give each program its own line, or \
             add || exit",
        );
    }
    warnings
}

/// Splits a command at line ends and semicolons. Leaves out comments, and whatever is quoted or escaped.
fn statements(command: &str) -> Vec<String> {
    let mut statements = Vec::new();
    let mut current = String::new();
    let mut quote = None;
    let mut chars = command.chars().peekable();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None | Some('"'), '\\') => drop(chars.next()),
            (Some(_), _) => {}
            (None, '\'' | '"') => {
                quote = Some(c);
                current.push('_');
            }
            (None, '#') if current.is_empty() || current.ends_with(char::is_whitespace) => {
                while chars.next_if(|next| *next != '\n').is_some() {}
            }
            (None, '\n') if ["&&", "|"].iter().any(|end| current.trim_end().ends_with(end)) => {}
            (None, '\n' | ';') => statements.push(std::mem::take(&mut current)),
            (None, _) => current.push(c),
        }
    }
    statements.push(current);
    statements.retain(|statement| !statement.trim().is_empty());
    statements
}
