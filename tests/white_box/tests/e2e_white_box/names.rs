//! Tries an empty and a binary value for every positional argument of every command.

use clap::error::ErrorKind;
use clap::{Arg, Command};
use std::any::TypeId;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// Keys, prefixes and names that the parser lets be empty without a warning. The prefixes only read. The commands
/// refuse the others themselves.
const MAY_BE_EMPTY: [&str; 12] = [
    "auth add name",
    "auth add-role role",
    "auth explain key",
    "auth grant key",
    "auth revoke key",
    "export prefix",
    "lock ls prefix",
    "ls prefix",
    "pool ls prefix",
    "quota remove name",
    "quota set name",
    "shim unknown name",
];
const MAY_BE_BINARY: [&str; 8] =
    ["add key", "cas key", "delete key", "get key", "history key", "ls prefix", "put key", "watch key"];

/// A positional argument, with the words that must be typed before it.
struct NameArgument {
    label: String,
    before: Vec<OsString>,
}

fn collect(command: &Command, path: &[&str], found: &mut Vec<NameArgument>) {
    let mut before: Vec<OsString> = ["oarlock"].iter().chain(path).map(OsString::from).collect();
    for arg in command.get_positionals() {
        if is_name(arg) {
            let label = format!("{} {}", path.join(" "), arg.get_id());
            found.push(NameArgument { label, before: before.clone() });
        }
        before.push(arg.get_possible_values().first().map_or("1", |value| value.get_name()).into());
    }
    for below in command.get_subcommands() {
        collect(below, &[path, &[below.get_name()]].concat(), found);
    }
}

/// Every argument counts as a name, unless it is data, a file or a number, or has fixed values.
fn is_name(arg: &Arg) -> bool {
    let parsed = arg.get_value_parser().type_id();
    let other_types = [
        TypeId::of::<PathBuf>(),
        TypeId::of::<u64>(),
        TypeId::of::<u32>(),
        TypeId::of::<i64>(),
        TypeId::of::<std::time::Duration>(),
    ];
    let is_data = ["value", "payload", "command"].contains(&arg.get_id().as_str());
    !is_data && arg.get_possible_values().is_empty() && !other_types.iter().any(|other| parsed == *other)
}

#[test]
fn every_name_is_checked_for_an_empty_and_a_binary_value() {
    let mut strict = oarlock_cli::command();
    // The arguments after the tried one are missing.
    let mut lenient = strict.clone().ignore_errors(true);
    let mut arguments = Vec::new();
    collect(&strict, &[], &mut arguments);
    arguments.sort_by(|one, other| one.label.cmp(&other.label));
    assert!(arguments.len() > 100, "{}", arguments.len());

    let mut accepted = Vec::new();
    let mut warned = Vec::new();
    let mut binary = Vec::new();
    for NameArgument { label, before } in &arguments {
        let with = |word: &[u8]| before.iter().cloned().chain([OsString::from_vec(word.to_vec())]);
        let refused = strict.try_get_matches_from_mut(with(b"/\xff")).err();
        if refused.is_none_or(|error| error.kind() != ErrorKind::InvalidUtf8) {
            binary.push(label.as_str());
        }

        let refused = strict.try_get_matches_from_mut(with(b"")).err();
        if refused.is_some_and(|error| error.kind() == ErrorKind::ValueValidation) {
            continue;
        }
        let matches = lenient.try_get_matches_from_mut(with(b"")).expect(label);
        match oarlock_cli::check_empty_names(&lenient, &matches) {
            Ok(warnings) if warnings.is_empty() => accepted.push(label.as_str()),
            Ok(_) => warned.push(label.as_str()),
            Err(error) => assert!(error.to_string().contains(" is empty; "), "{label}: {error}"),
        }
    }
    assert_eq!(accepted, MAY_BE_EMPTY);
    assert_eq!(warned, ["restore prefix"]);
    assert_eq!(binary, MAY_BE_BINARY);
}
