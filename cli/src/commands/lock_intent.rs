//! Decides whether the words behind `oarlock lock` are names of locks, or a verb that clap did not recognize.
//!
//! Any word can be the name of a lock, so a wrong verb would take a lock and wait for ever. But scripts do have
//! locks called `release` or `list`. A command behind `--` shows that the user wants to hold a lock, and so does an
//! option such as `--ttl` with a single name. Clap also passes on real verbs if an option stands before them.

use crate::args::{AcquireArgs, CommandLimits, LockRunArgs, LockVerb};
use crate::error::CommandError;
use crate::output::warn_early;
use crate::text::{is_program, shell_word};

/// The action that a verb after `oarlock lock` stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LockIntent {
    Hold,
    List,
    Show,
    Follow,
    Renew,
    Ask,
    Release,
}

/// The verbs of `lock`, and the verbs that other tools have for the same purpose.
const VERBS: [(LockIntent, &[&str]); 7] = [
    (LockIntent::Hold, &["run", "acquire", "take", "hold", "exec", "try"]),
    (LockIntent::List, &["ls", "list"]),
    (
        LockIntent::Show,
        &["why", "get", "show", "status", "describe", "info", "inspect", "who", "holder", "owner"],
    ),
    (LockIntent::Follow, &["check", "watch", "history"]),
    (LockIntent::Renew, &["renew", "extend", "refresh"]),
    (LockIntent::Ask, &["ask"]),
    (
        LockIntent::Release,
        &[
            "revoke", "release", "unlock", "delete", "del", "rm", "remove", "break", "force", "free", "kill",
            "clear", "cancel", "drop", "steal",
        ],
    ),
];
/// Verbs that are names of locks if they stand alone.
const LATER_VERBS: [&str; 9] =
    ["who", "holder", "owner", "check", "watch", "history", "renew", "extend", "refresh"];
/// Verbs whose typing errors are recognized, too. With more, ordinary names such as `stats` would be refused.
const OFTEN_MISTYPED: [&str; 10] =
    ["run", "acquire", "ls", "list", "why", "ask", "revoke", "release", "unlock", "delete"];

/// Returns the verb that `oarlock lock WORD...` stands for; [`LockVerb::Run`] if the words are names.
///
/// # Errors
/// The first word is a verb that does not exist, or that does not fit the other words.
pub fn verb_of(mut args: LockRunArgs) -> Result<LockVerb, CommandError> {
    let has_command = !args.hold.command.is_empty();
    let has_options = args.read
        || args.write
        || args.hold.acquire != AcquireArgs::default()
        || args.hold.limits != CommandLimits::default();
    let Some((word, rest)) = args.names.split_first() else { return Ok(LockVerb::Run(args)) };
    let exact = intent_of(word);
    let Some(intent) = exact.or_else(|| intent_of_typo(word, rest.len())) else {
        if let ([verb], false) = (rest, has_command) {
            warn_of_verb_behind_name(word, verb);
            warn_of_mistyped_verb(word, verb);
        }
        return Ok(LockVerb::Run(args));
    };
    // Scripts of release 0.5 hold single locks with these names.
    if rest.is_empty() && LATER_VERBS.contains(&word.to_ascii_lowercase().as_str()) {
        if !has_command && !has_options {
            warn_early(&format!("`{word}` is taken as the name of a lock. {}", advice(intent, None)));
        }
        return Ok(LockVerb::Run(args));
    }
    if (rest.is_empty() && (has_command || has_options)) || (has_command && intent != LockIntent::Hold) {
        return Ok(LockVerb::Run(args));
    }
    if ["run", "acquire"].contains(&word.as_str()) && !rest.is_empty() {
        args.names.remove(0);
        return Ok(LockVerb::Run(args));
    }
    match (exact.filter(|_| !has_options), rest) {
        (Some(LockIntent::List), [] | [_]) => Ok(LockVerb::Ls { prefix: rest.concat(), command: Vec::new() }),
        (Some(LockIntent::Show), [name]) => Ok(LockVerb::Why { name: name.clone() }),
        _ => Err(refusal(intent, &args.names)),
    }
}

/// Warns of `lock deploy release`. It may also mean two locks, so it is not refused.
fn warn_of_verb_behind_name(name: &str, verb: &str) {
    if let Some(intent) = intent_of(verb) {
        warn_early(&format!(
            "`{verb}` is taken as the name of a second lock. {}",
            advice(intent, Some(name))
        ));
    }
}

/// Warns of `lock staus deploy` and `lock lock deploy`. They are not refused, because `stats` is as close to that verb.
fn warn_of_mistyped_verb(word: &str, name: &str) {
    let intent = if word == "lock" { Some(LockIntent::Hold) } else { intent_of_any_typo(word) };
    if let Some(intent) = intent {
        warn_early(&format!("`{word}` is taken as the name of a lock. {}", advice(intent, Some(name))));
    }
}

fn intent_of_any_typo(word: &str) -> Option<LockIntent> {
    VERBS.iter().find(|(_, verbs)| verbs.iter().any(|verb| is_typo_of(word, verb))).map(|(intent, _)| *intent)
}

/// Checks the last word of `oarlock LINE WORD`, which has no command and would wait for ever. `filler` has the arguments
/// that the line needs in place of the word.
///
/// # Errors
/// The word is the relative path of a program, so `--` is missing. Other names of programs only get a warning, because
/// they are plausible values, too: a host may be called `node`, and a key may hold `/usr/bin/python3`.
pub fn check_program_as_word(line: &str, filler: &str, word: &str) -> Result<(), CommandError> {
    if !is_program(word) {
        return Ok(());
    }
    let quoted = shell_word(word);
    let advice =
        format!("{quoted} is a program, but is not run. To run it, type: oarlock {line}{filler} -- {quoted}");
    if word.starts_with("./") || word.starts_with("../") {
        return Err(CommandError::Usage(format!(
            "{advice}\nIf it is no command, type: oarlock {line} {quoted} -- sleep infinity"
        )));
    }
    warn_early(&advice);
    Ok(())
}

/// Warns if the name in a line without a command is the path of a program. `line` is the line that would run it.
pub fn warn_of_program_as_name(name: &str, line: &str) {
    if name.contains('/') && is_program(name) {
        let quoted = shell_word(name);
        warn_early(&format!(
            "{quoted} is a program, but is not run. To run it, type: oarlock {line} -- {quoted}"
        ));
    }
}

/// Returns advice for somebody who typed `word` as a verb of `semaphore`, which has none.
pub fn advice_for_verb(word: &str, name: Option<&str>) -> Option<String> {
    intent_of(word).filter(|intent| *intent != LockIntent::Hold).map(|intent| advice(intent, name))
}

/// Joins words for a command that the user copies into a shell.
pub fn shell_words(words: &[String]) -> String {
    words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
}

fn intent_of(word: &str) -> Option<LockIntent> {
    VERBS
        .iter()
        .find(|(_, verbs)| verbs.iter().any(|verb| verb.eq_ignore_ascii_case(word)))
        .map(|(intent, _)| *intent)
}

/// Recognizes a mistyped verb, if the number of words behind it fits that verb.
fn intent_of_typo(word: &str, arguments: usize) -> Option<LockIntent> {
    let intent = intent_of(OFTEN_MISTYPED.iter().find(|verb| is_typo_of(word, verb))?)?;
    let fits = if intent == LockIntent::List { arguments <= 1 } else { arguments >= 1 };
    fits.then_some(intent)
}

/// True if `word` is `verb` with one letter doubled, swapped with the next, or left out of a longer verb. Another
/// letter does not count, because that makes ordinary words: `task`, `last`, `releases`.
fn is_typo_of(word: &str, verb: &str) -> bool {
    (0..verb.len()).any(|at| {
        let (before, letter, after) = (&verb[..at], &verb[at..=at], &verb[at + 1..]);
        let swapped = after.split_at_checked(1).map(|(next, end)| [before, next, letter, end].concat());
        word == [before, letter, letter, after].concat()
            || swapped.is_some_and(|swapped| word == swapped)
            || (verb.len() > 3 && word == [before, after].concat())
    })
}

fn refusal(intent: LockIntent, words: &[String]) -> CommandError {
    let (word, name) = (&words[0], words.get(1).map(String::as_str));
    let problem = match word.as_str() {
        "ask" | "revoke" => format!("options must come after `oarlock lock {word}`"),
        "run" | "acquire" | "ls" | "list" => format!("wrong arguments for `oarlock lock {word}`"),
        _ if intent == LockIntent::Show => format!("`oarlock lock {word}` takes one name"),
        _ => format!("`oarlock lock` has no verb `{word}`"),
    };
    CommandError::Usage(format!(
        "{problem}. {}\nIf `{word}` is the name of a lock, type: oarlock lock run {}",
        advice(intent, name),
        shell_words(words)
    ))
}

fn advice(intent: LockIntent, name: Option<&str>) -> String {
    let name = name.map_or_else(|| "NAME".to_owned(), shell_word);
    match intent {
        LockIntent::Hold => {
            format!("To hold a lock while a command runs, type: oarlock lock {name} -- COMMAND")
        }
        LockIntent::List => "To list the locks, type: oarlock lock ls".to_owned(),
        LockIntent::Renew => {
            format!("A holder renews its lock by itself. To see who holds it, type: oarlock lock why {name}")
        }
        LockIntent::Show | LockIntent::Follow => {
            format!("`oarlock lock ls` lists all locks, and `oarlock lock why {name}` shows one")
        }
        LockIntent::Ask => format!("To ask the holder to release it, type: oarlock lock ask {name}"),
        LockIntent::Release => format!(
            "A lock is released when its holder ends. To take it from its holder, find the claim with `oarlock \
             lock why {name}`, and type: oarlock lock revoke {name} CLAIM"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Arguments, Verb};
    use clap::Parser;

    /// Describes what `oarlock lock LINE` does.
    fn effect(line: &str) -> String {
        let parsed = Arguments::try_parse_from(["oarlock", "lock"].into_iter().chain(line.split(' ')));
        let Verb::Lock(args) = parsed.expect(line).verb else { panic!("{line}") };
        match args.verb.map_or_else(|| verb_of(args.run), Ok) {
            Ok(LockVerb::Run(run)) => format!("hold {}", run.names.join(" ")),
            Ok(LockVerb::Ls { prefix, .. }) => format!("ls {prefix}"),
            Ok(LockVerb::Why { name }) => format!("why {name}"),
            Ok(other) => format!("{other:?}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_verb_that_does_not_exist_names_the_one_that_is_meant() {
        for (line, meant) in [
            ("release deploy", "oarlock lock revoke deploy CLAIM"),
            ("Release deploy", "oarlock lock revoke deploy CLAIM"),
            ("free deploy", "oarlock lock revoke deploy CLAIM"),
            ("unlock deploy", "oarlock lock why deploy"),
            ("delete deploy", "oarlock lock revoke deploy CLAIM"),
            ("rm a;b", "oarlock lock revoke 'a;b' CLAIM"),
            ("release", "oarlock lock revoke NAME CLAIM"),
            ("relase deploy", "oarlock lock revoke deploy CLAIM"),
            ("revoek deploy 1/1", "oarlock lock revoke deploy CLAIM"),
            ("release deploy --wait 5s", "oarlock lock revoke deploy CLAIM"),
            ("-o json revoke deploy 1/1", "options must come after"),
            ("check deploy", "oarlock lock why deploy"),
            ("watch deploy", "oarlock lock why deploy"),
            ("history deploy", "oarlock lock why deploy"),
            ("renew deploy", "renews its lock by itself"),
            ("status", "oarlock lock ls"),
            ("show", "oarlock lock why NAME"),
            ("lss", "oarlock lock ls"),
            ("lst", "oarlock lock ls"),
            ("wyh deploy", "oarlock lock why deploy"),
            ("take deploy -- true", "oarlock lock deploy -- COMMAND"),
            ("aquire deploy -- true", "oarlock lock deploy -- COMMAND"),
        ] {
            let effect = effect(line);
            assert!(effect.contains(meant) && effect.contains("type: oarlock lock run "), "{line}: {effect}");
        }
    }

    #[test]
    fn synonyms_work_and_so_do_verbs_behind_an_option() {
        for (line, expected) in [
            ("list", "ls "),
            ("list app/", "ls app/"),
            ("-o json ls", "ls "),
            ("show deploy", "why deploy"),
            ("get deploy", "why deploy"),
            ("who deploy", "why deploy"),
            ("holder deploy", "why deploy"),
            ("owner deploy", "why deploy"),
            ("--timeout 1s why deploy", "why deploy"),
            ("acquire deploy -- true", "hold deploy"),
            ("--try run deploy -- true", "hold deploy"),
        ] {
            assert_eq!(effect(line), expected, "{line}");
        }
    }

    #[test]
    fn names_stay_names() {
        for name in ["task", "last", "lost", "db", "l", "os", "stats", "releases", "release-1", "remote", "ü"]
        {
            assert_eq!(effect(name), format!("hold {name}"));
            assert_eq!(effect(&format!("{name} other")), format!("hold {name} other"));
        }
        for (line, names) in [
            ("release -- ./deploy", "release"),
            ("list --try -- ./deploy", "list"),
            ("acquire -- ./deploy", "acquire"),
            ("release stock -- ./deploy", "release stock"),
            ("status --ttl 10s", "status"),
            ("deploy release", "deploy release"),
            ("relase", "relase"),
            ("history", "history"),
            ("owner stock -- ./deploy", "owner stock"),
            ("run release deploy", "release deploy"),
            ("run run", "run"),
        ] {
            assert_eq!(effect(line), format!("hold {names}"), "{line}");
        }
    }

    #[test]
    fn a_typo_of_a_synonym_is_recognized_but_stays_a_name() {
        for word in ["staus", "hwo", "shoow"] {
            assert_eq!(intent_of_any_typo(word), Some(LockIntent::Show), "{word}");
            assert_eq!(effect(&format!("{word} deploy")), format!("hold {word} deploy"));
        }
        assert_eq!(intent_of_any_typo("stock"), None);
    }

    #[test]
    fn every_verb_of_the_command_line_is_known_here() {
        let command = crate::args::command();
        let verbs = command.find_subcommand("lock").expect("a group").get_subcommands();
        for verb in verbs.map(clap::Command::get_name).filter(|verb| *verb != "help") {
            assert!(intent_of(verb).is_some() && OFTEN_MISTYPED.contains(&verb), "{verb}");
        }
    }
}
