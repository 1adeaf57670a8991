//! Tips for commands and flags that people know from other tools, in place of clap's guesses by spelling.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::ffi::OsString;

/// Commands of etcdctl, Consul, kubectl, Redis and ZooKeeper, other words that people guess, and what to type instead.
const COMMANDS: &[(&[&str], &str)] = &[
    (&["set", "create", "write"], "to set a key: oarlock put KEY VALUE"),
    (&["setex", "expire"], "for a key that expires: oarlock put KEY VALUE --ttl 10s"),
    (&["setnx"], "to set a key only if it does not exist: oarlock put KEY VALUE --if-absent"),
    (&["rm", "remove"], "to delete a key: oarlock delete KEY"),
    (&["cat", "read"], "to read a key: oarlock get KEY"),
    (&["keys", "scan"], "to list keys: oarlock ls PREFIX"),
    (&["incr", "decr"], "to add to a number: oarlock add KEY N"),
    (&["kv"], "leave out kv: oarlock put, oarlock get, oarlock delete, oarlock ls"),
    (&["lease"], "a lease is a session: oarlock session open; for a key that expires: oarlock put --ttl"),
    (&["endpoint", "health", "ping", "info"], "to see the health of the members: oarlock status"),
    (&["members"], "to list the members: oarlock member ls"),
    (&["user", "role", "acl"], "for users and roles: oarlock auth"),
    (&["compaction"], "to delete old revisions: oarlock compact"),
    (&["backup"], "for backups: oarlock snapshot save, oarlock snapshot restore"),
    (
        &["undo", "undelete", "revert", "rollback"],
        "to undo changes of keys: oarlock restore PREFIX --at TIME",
    ),
    (&["unlock"], "a lock is released when its holder ends; to take it away: oarlock lock revoke"),
    (&["config", "context"], "list clusters in ~/.config/oarlock.toml, and choose one with --context NAME"),
    (&["login", "connect"], "for the options that choose a cluster and a user: oarlock help options"),
    (&["mutex", "flock", "locks"], "to hold a lock: oarlock lock NAME -- COMMAND; to list: oarlock lock ls"),
    (&["cron", "job", "schedule"], "to run a cron job on one of many hosts: oarlock once NAME -- COMMAND"),
    (&["shard", "shards", "partition"], "to assign shards to workers: oarlock pool"),
    (&["leader"], "for an election's leader: oarlock elect leader NAME; for the cluster's: oarlock status"),
    (&["election", "campaign"], "to run a command as the leader: oarlock elect run"),
    (&["register", "deregister"], "for instances: oarlock service register, oarlock service deregister"),
    (&["catalog", "discover", "resolve", "dns"], "to find instances: oarlock service resolve SERVICE"),
    (&["template", "confd"], "to keep a file in step with keys and services: oarlock render"),
    (&["dump", "load", "copy", "cp"], "to copy keys: oarlock export PREFIX, oarlock import FILE"),
    (&["log", "audit"], "to see who changed a key: oarlock history KEY"),
    (
        &["init", "setup", "install", "bootstrap"],
        "for a trial cluster: oarlock dev; to set up a real one: oarlock plan",
    ),
    (&["start", "serve", "server"], "the server is the program oarlockd; for a trial cluster: oarlock dev"),
    (
        &["console", "ui", "web", "dashboard"],
        "open /console/ of any member; with oarlock dev: http://127.0.0.1:2379/console/",
    ),
    (&["cluster", "node", "nodes"], "to see the members: oarlock status; to change them: oarlock member"),
    (&["join", "leave"], "to change the members: oarlock member invite, oarlock member remove"),
    (&["alarm", "alarms", "check"], "to see alarms and other problems: oarlock doctor"),
    (&["defrag"], "Oarlock frees disk space by itself; to delete old revisions: oarlock compact"),
    (&["tls", "ca"], "to create certificates: oarlock certs make"),
    (
        &["failover", "switchover"],
        "to let another site lead: oarlock site switchover; if the leading site is gone: oarlock site failover",
    ),
    (&["options", "flags"], "for the global options: oarlock help options"),
    (&["commands"], "to list all commands: oarlock help commands"),
];

/// Flags of other tools: the commands that they are typed with (none: any), the flags, and what to type instead.
const FLAGS: &[(&[&str], &[&str], &str)] = &[
    (&[], &["-w", "--write-out", "--format", "--json"], "to choose the output format: --output json"),
    (&[], &["--endpoint", "--server", "--http-addr"], "to name the members: --endpoints URLS"),
    (&[], &["--command-timeout", "--dial-timeout"], "to limit the time: --timeout 5s"),
    (
        &["get", "delete", "watch"],
        &["--recurse", "--recursive", "-r"],
        "for all keys with a prefix: --prefix",
    ),
    (&["get"], &["--keys-only", "--limit"], "oarlock ls PREFIX has this flag"),
    (&["get", "ls"], &["--count-only"], "to count keys: oarlock ls PREFIX --count"),
    (&["get"], &["--print-value-only"], "leave it out: oarlock get KEY prints only the value"),
    (&["ls"], &["--prefix"], "leave it out: oarlock ls PREFIX lists all keys with the prefix"),
    (&["put"], &["--lease"], "for a key that expires: --ttl 10s; for a key of a session: --owner SESSION"),
    (&["put", "delete", "watch"], &["--prev-kv"], "to print the previous value: --previous"),
    (&["service register"], &["--http"], "for a health check: --check http=URL"),
    (&["service register"], &["--tcp"], "for a health check: --check tcp=HOST:PORT"),
];

/// Message for an argument that is not text.
const NOT_TEXT: &str = "an argument is not UTF-8. Only the keys of get, put, delete, ls, cas, add, watch and history may \
    be binary. For a binary value, write - and send it to standard input\n";

/// Replaces misleading tips in an error about an unknown command or flag. `words` is the whole command line.
pub(super) fn improve(mut error: clap::Error, root: &Command, words: &[OsString]) -> clap::Error {
    let kind = match error.kind() {
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidUtf8 => return clap::Error::raw(ErrorKind::InvalidUtf8, NOT_TEXT),
        _ => return error,
    };
    let Some(unknown) = error.get(kind).map(ToString::to_string) else { return error };
    let (path, verb) = verb_in(root, words);
    let (path, word) = (path.as_str(), unknown.as_str());
    let command_tip = COMMANDS.iter().find(|(names, _)| path.is_empty() && names.contains(&word));
    let flag_tip = FLAGS
        .iter()
        .find(|(verbs, flags, _)| (verbs.is_empty() || verbs.contains(&path)) && flags.contains(&word));
    let is_command = verb.get_arguments().any(clap::Arg::is_last_set) && !word.starts_with('-');
    let tip = command_tip.map(|(_, tip)| *tip).or(flag_tip.map(|(.., tip)| *tip));
    if let Some(tip) = tip.or(is_command.then_some("to run a command, write -- before it")) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    } else if !works_as_value(root, verb, words, word)
        && let Some(ContextValue::StyledStrs(mut tips)) = error.remove(ContextKind::Suggested)
    {
        tips.retain(|tip| !tip.to_string().contains("as a value"));
        if !tips.is_empty() {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
        }
    }
    error
}

/// The verb that the words name, and its full name, such as `service register`.
fn verb_in<'a>(root: &'a Command, words: &[OsString]) -> (String, &'a Command) {
    let (mut path, mut verb) = (Vec::new(), root);
    let mut words = words.iter().skip(1).map(|word| word.to_string_lossy());
    while let Some(word) = words.next() {
        let is_named = |arg: &&clap::Arg| {
            arg.get_long().is_some_and(|long| word == format!("--{long}"))
                || arg.get_short().is_some_and(|short| word == format!("-{short}"))
        };
        if let Some(flag) = verb.get_arguments().chain(root.get_arguments()).find(is_named) {
            if flag.get_action().takes_values() {
                words.next();
            }
        } else if let Some(below) = verb.find_subcommand(&*word) {
            path.push(below.get_name());
            verb = below;
        } else if !word.starts_with('-') {
            break;
        }
    }
    (path.join(" "), verb)
}

/// True if `--` before the unknown word makes it a value that the verb lacks, as in `put KEY -- -5`.
fn works_as_value(root: &Command, verb: &Command, words: &[OsString], unknown: &str) -> bool {
    let Some(at) = words.iter().position(|word| word.to_string_lossy().starts_with(unknown)) else {
        return false;
    };
    let parses = |words: &[OsString]| root.clone().try_get_matches_from(words).is_ok();
    // Behind `--`, some verbs take any word for a program to run.
    !verb.get_arguments().any(clap::Arg::is_last_set)
        && parses(&[&words[..at], &["--".into()], &words[at..]].concat())
        && !parses(&words[..at])
}

#[cfg(test)]
mod tests {
    use super::super::{command, parse_words};
    use super::*;

    fn message(line: &str) -> String {
        let words: Vec<&str> = ["oarlock"].into_iter().chain(line.split(' ')).collect();
        parse_words(command, &words).expect_err(line).to_string()
    }

    #[test]
    fn habits_from_other_tools_lead_to_the_right_command() {
        for (line, tip) in [
            ("set k v", "oarlock put KEY VALUE"),
            ("--context dev rm k", "oarlock delete KEY"),
            ("once nightly ./report", "write -- before it"),
            ("elect run billing me ./serve", "write -- before it"),
            ("kv get k", "leave out kv"),
            ("lease grant 10", "oarlock session open"),
            ("endpoint health", "oarlock status"),
            ("get k -w json", "--output json"),
            ("del --recurse k", "--prefix"),
            ("put k v --lease=7", "--ttl 10s"),
            ("service register web 1 --http http://web", "--check http=URL"),
        ] {
            let message = message(line);
            assert!(message.contains(tip) && message.matches("tip:").count() == 1, "{message}");
        }
        assert!(!message("session set").contains("oarlock put"));
        assert!(message("statsu").contains("'status'"));
    }

    #[test]
    fn dashes_are_suggested_only_where_they_help() {
        assert!(message("put k -x").contains("'-- -x'"));
        for line in ["get --bogus k", "put k v --bogus 1", "ls --bogus", "ephemeral k v --bogus"] {
            assert!(!message(line).contains("-- --"), "{}", message(line));
        }
    }

    #[test]
    fn tips_are_about_words_that_do_not_exist() {
        let root = command();
        for name in COMMANDS.iter().flat_map(|(names, _)| *names) {
            assert!(root.find_subcommand(name).is_none(), "{name}");
        }
        for (verbs, flags, tip) in FLAGS {
            let verb = verbs.first().unwrap_or(&"status");
            flags.iter().for_each(|flag| assert!(message(&format!("{verb} {flag}")).contains(tip), "{flag}"));
        }
    }
}
