//! Checks the keys, prefixes and names in the arguments of all commands.
//!
//! An empty argument usually comes from a variable that is not set. So a positional argument must not be empty, unless
//! [`rule_for_empty`] says what that means. The commands on keys take any bytes ([`KeyArg`]); all other names are UTF-8.

use crate::output::lossless_text;
use bytes::Bytes;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use std::ffi::OsString;
use std::fmt;
use std::os::unix::ffi::OsStringExt;

/// Flags that name a key, a prefix or an object. `import` has a rule of its own for its prefixes.
const NAME_FLAGS: [&str; 6] = ["root", "name", "instance", "election", "exclude", "prefix"];

/// A key or a prefix of keys, which need not be UTF-8.
#[derive(Clone, Default)]
pub struct KeyArg(pub Bytes);

impl From<OsString> for KeyArg {
    fn from(word: OsString) -> Self {
        Self(word.into_vec().into())
    }
}

impl From<KeyArg> for Bytes {
    fn from(key: KeyArg) -> Self {
        key.0
    }
}

/// Writes the key in quotes, for messages.
impl fmt::Debug for KeyArg {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match str::from_utf8(&self.0) {
            Ok(text) => write!(out, "{text:?}"),
            Err(_) => write!(out, "\"{}\"", self.0.escape_ascii()),
        }
    }
}

impl fmt::Display for KeyArg {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&lossless_text(&self.0))
    }
}

/// Treatment of an empty argument.
enum EmptyRule {
    Accept,
    /// Scripts may mean it, so it works, with this warning.
    Warn(String),
    /// A usage error with this message.
    Refuse(String),
}

/// Checks the empty arguments of a parsed command line. Returns the warnings.
///
/// # Errors
/// An argument is empty that must not be.
pub fn check_empty_names(root: &Command, matches: &ArgMatches) -> Result<Vec<String>, clap::Error> {
    let mut command = root;
    let mut matches = matches;
    let mut path = Vec::new();
    while let Some((name, below)) = matches.subcommand() {
        let Some(subcommand) = command.find_subcommand(name) else { break };
        command = subcommand;
        matches = below;
        path.push(name);
    }

    let mut warnings = Vec::new();
    for arg in command.get_arguments() {
        let id = arg.get_id().as_str();
        let is_typed = matches.value_source(id) == Some(ValueSource::CommandLine);
        if !is_typed || !matches.get_raw(id).is_some_and(|mut words| words.any(|word| word.is_empty())) {
            continue;
        }
        match rule_for_empty(&path.join(" "), arg, matches) {
            EmptyRule::Accept => {}
            EmptyRule::Warn(warning) => warnings.push(warning),
            EmptyRule::Refuse(message) => {
                return Err(clap::Error::raw(ErrorKind::InvalidValue, message + "\n"));
            }
        }
    }
    Ok(warnings)
}

fn rule_for_empty(command: &str, arg: &Arg, matches: &ArgMatches) -> EmptyRule {
    let id = arg.get_id().as_str();
    let has_flag = |flag| matches!(matches.try_get_one::<bool>(flag), Ok(Some(true)));
    if let Some(flag) = arg.get_long() {
        if NAME_FLAGS.contains(&flag) && command != "import" {
            return EmptyRule::Warn(format!("--{flag} is empty, as a variable is that is not set"));
        }
        return EmptyRule::Accept;
    }

    let is_prefix = id == "prefix" || (id == "key" && has_flag("prefix"));
    let is_about_services =
        || matches.get_raw("kind").is_some_and(|mut kinds| kinds.any(|kind| kind == "service"));
    match (command, id) {
        // Data, and the words of a program to run.
        (_, "value" | "payload" | "command") => EmptyRule::Accept,

        // An empty prefix matches everything. The names of services have no folders, so that is usual for them.
        ("restore", _) => {
            EmptyRule::Warn("the prefix is empty, so this restores all keys of the cluster".into())
        }
        ("auth grant", _) if is_prefix && !is_about_services() => EmptyRule::Warn(
            "the prefix is empty, and matches everything. If you mean that, write --all in its place".into(),
        ),
        // `delete` also asks at a terminal, and prints the command that undoes it.
        ("delete", _) if is_prefix || has_flag("all") => EmptyRule::Accept,
        // The other commands with a prefix only read, or take a permission away.
        _ if is_prefix => EmptyRule::Accept,
        ("once", _) if has_flag("list") => EmptyRule::Accept,
        ("shim unknown", _) => EmptyRule::Accept,

        // These are refused later, with an exit code or an advice of their own.
        ("auth add" | "auth add-role" | "quota set" | "quota remove", _) => EmptyRule::Accept,
        ("auth grant" | "auth revoke" | "auth explain", "key") => EmptyRule::Accept,

        (_, "path") => EmptyRule::Refuse(
            "the path is empty; is a variable not set? Earlier releases took that for the path /".into(),
        ),
        _ => {
            let noun = if id == "to" || id == "from" { "name" } else { id.trim_end_matches('s') };
            EmptyRule::Refuse(format!("the {noun} is empty; is a variable not set?"))
        }
    }
}
