//! The rule that keeps tests independent of the machine's speed.

use crate::tree::{Source, Tree};

/// Folders without tests in real time: programs of earlier releases, which never change, and the simulator.
const UNCHECKED: [&str; 2] = ["tests/kept/", "tests/simulator/"];

/// Parts of the attributes of a test that may limit time, because nothing runs beside it, or because its clock is paused.
const MAY_LIMIT_TIME: [&str; 3] = ["needs a quiet machine", "make bounds", "start_paused = true"];

/// Beginning of the comment that explains why a slow machine cannot fail the statement below it.
const EXCUSE: &str = "// Not a timeout: ";

/// Code that is followed by a limit of time.
const BEFORE_A_LIMIT: [&str; 14] = [
    "timeout(",
    "recv_timeout(",
    "wait_timeout(",
    "set_read_timeout(Some(",
    "Instant::now()+",
    "Instant::now().checked_add(",
    "elapsed()<",
    "elapsed().as_secs()<",
    "elapsed().as_secs_f64()<",
    "elapsed().as_millis()<",
    "elapsed().as_micros()<",
    "took<",
    "elapsed<",
    "waited<",
];

/// A test waits for `PATIENCE`, which ends a hang. A shorter limit also measures speed, and fails on a busy machine.
pub fn tests_have_no_private_timeouts(tree: &Tree) -> Vec<String> {
    let is_checked = |source: &Source| {
        !source.path.contains("/examples/")
            && !source.path.starts_with("tests/tests/tidy/")
            && !UNCHECKED.iter().any(|folder| source.path.starts_with(folder))
    };
    tree.sources().filter(is_checked).flat_map(private_timeouts).collect()
}

fn private_timeouts(source: Source) -> Vec<String> {
    let lines = source.test_lines();
    let mut found = Vec::new();
    // The line that closes the function in which limits are allowed.
    let mut end_of_exemption: Option<String> = None;
    let mut is_excused = false;

    for (position, &(number, line)) in lines.iter().enumerate() {
        let code = line.trim();
        if code.starts_with("#[") && MAY_LIMIT_TIME.iter().any(|part| code.contains(part)) {
            end_of_exemption = Some(line.replace(code, "}"));
        } else if end_of_exemption.as_deref() == Some(line) {
            end_of_exemption = None;
        }
        if code.starts_with("//") {
            is_excused |= code.starts_with(EXCUSE);
            continue;
        }

        let next = lines.get(position + 1).map_or("", |(_, next)| next);
        if end_of_exemption.is_none() && !is_excused && (defines_timeout(code) || limits_time(code, next)) {
            found.push(format!(
                "{}:{number}: {code} (see \"Waiting\" in docs/internals/testing.md)",
                source.path
            ));
        }
        is_excused &= !code.ends_with([';', '{', '}']);
    }
    found
}

/// Returns whether a line defines a general timeout. A setting of the product has a name such as `SESSION_TIMEOUT`.
fn defines_timeout(code: &str) -> bool {
    let name =
        code.split_once("const ").and_then(|(_, rest)| rest.split_once(':')).map_or("", |(name, _)| name);
    name.ends_with("PATIENCE") || matches!(name, "TIMEOUT" | "WAIT_TIMEOUT" | "START_TIMEOUT" | "DEADLINE")
}

/// Returns whether a line has a limit other than `PATIENCE` or `NEVER`. The limit may stand in the `next` line.
fn limits_time(code: &str, next: &str) -> bool {
    let code = code.replace(' ', "");
    let is_private = |(at, before): (usize, &str)| {
        // A method named `timeout` changes a setting of the product.
        let is_setting = before == "timeout("
            && code[..at].ends_with(|c: char| c == '.' || c == '_' || c.is_alphanumeric())
            && !["match", "await", "if", "while", "return"].iter().any(|word| code[..at].ends_with(word));
        let limit = code[at + before.len()..].trim_start_matches('=').to_owned() + next.trim();
        let is_shared = ["PATIENCE", "NEVER"]
            .iter()
            .filter_map(|name| limit.strip_prefix(name))
            .any(|rest| !rest.starts_with(['/', '-']));
        !is_setting && !is_shared
    };
    BEFORE_A_LIMIT.iter().any(|before| code.match_indices(before).any(is_private))
}
