//! Checks the help of `oarlock`, and generates the reference in `docs/commands` from it.
//!
//! After a change of the help, run `UPDATE_GOLDENFILES=1 make quick TEST=e2e_manual ONLY=commands::`.

use oarlock_test_cluster::binary;
use oarlock_tests::root;
use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Output, Stdio};

/// About one and a half screens of a small terminal.
const OVERVIEW_LINES_MAX: usize = 40;
const OVERVIEW_COLUMNS_MAX: usize = 80;
/// First line of each generated page.
const GENERATED: &str =
    "<!-- Generated from the help by tests/tests/e2e_manual/commands.rs. Do not edit. -->";

/// Runs `oarlock` without variables and without a terminal, because the help depends on both.
fn run(line: &str) -> Output {
    let mut command = Command::new(binary("oarlock"));
    command.args(line.split_whitespace()).env_clear().stdin(Stdio::null()).output().expect("it is built")
}

/// Returns what a successful command prints, without spaces at the ends of lines.
fn printed(line: &str) -> String {
    let output = run(line);
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("the help is text");
    text.trim_end().lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// Returns the names and summaries below the heading `Commands:`.
fn commands_in(help: &str) -> Vec<(String, String)> {
    let list = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let mut commands: Vec<(String, String)> = Vec::new();
    for line in list.take_while(|line| !line.is_empty()) {
        if line.starts_with("   ") {
            let (_, summary) = commands.last_mut().expect("a summary begins beside its command");
            *summary += &format!(" {}", line.trim());
        } else {
            let (name, summary) = line.trim().split_once(' ').expect("every command has a summary");
            commands.push((name.to_owned(), summary.trim().to_owned()));
        }
    }
    commands.retain(|(name, _)| name != "help");
    commands
}

/// Returns the headings of the overview that have commands, each with their names.
fn headings() -> Vec<(String, Vec<String>)> {
    let mut headings = Vec::new();
    for section in printed("--help").split("\n\n") {
        let Some((heading, lines)) = section.split_once(":\n") else { continue };
        let columns = lines.lines().filter_map(|line| line.trim().split("  ").next());
        let lists = columns.filter(|column| !column.starts_with("oarlock "));
        let names: Vec<String> = lists.flat_map(|list| list.split(", ")).map(str::to_owned).collect();
        if !names.is_empty() {
            headings.push((heading.to_owned(), names));
        }
    }
    headings
}

#[test]
fn the_overview_fits_on_a_screen_and_a_half() {
    let overview = printed("--help");
    assert!(overview.lines().count() <= OVERVIEW_LINES_MAX, "{overview}");
    assert!(overview.lines().all(|line| line.chars().count() <= OVERVIEW_COLUMNS_MAX), "{overview}");
    assert_eq!(printed("-h"), overview);
    assert_eq!(printed("help"), overview);
    let alone = run("");
    assert_eq!(alone.status.code(), Some(2));
    assert_eq!(String::from_utf8_lossy(&alone.stderr), overview);
}

#[test]
fn every_command_is_under_one_heading() {
    let headings = headings();
    assert_eq!(headings.first().map(|(heading, _)| heading.as_str()), Some("Coordinate"));
    let mut listed: Vec<String> = headings.into_iter().flat_map(|(_, names)| names).collect();
    let mut real: Vec<String> =
        commands_in(&printed("help commands")).into_iter().map(|(name, _)| name).collect();
    listed.sort();
    real.sort();
    assert_eq!(listed, real, "change OVERVIEW in cli/src/args/help.rs");
}

#[test]
fn global_options_come_last_and_take_few_lines() {
    for line in ["lock --help", "lock -h", "help lock run", "--context prod lock run --help"] {
        let help = printed(line);
        let (own, global) = help.split_once("\nGlobal options:").unwrap_or_else(|| panic!("{help}"));
        assert!(own.contains("--try") && own.contains("\nExamples:\n"), "{help}");
        assert!(global.lines().count() <= 4 && global.contains("oarlock help options"), "{help}");
    }
    let options = printed("help options");
    for part in
        ["--endpoints <", "--context <", "--password-file <", "--cacert <", "\nExit codes:\n  0  done"]
    {
        assert!(options.contains(part), "{part}: {options}");
    }
    assert_eq!(printed("--context prod help options"), options);
    // The shell still completes the options that a command's help leaves out.
    assert!(printed("completions fish").contains("-l cacert"));
}

#[test]
fn guessed_commands_get_a_tip_that_works() {
    for (guess, command) in [
        ("failover", "site failover"),
        ("switchover", "site switchover"),
        ("cron", "once"),
        ("shard", "pool"),
        ("leader", "elect leader"),
        ("alarm", "doctor"),
        ("console", "dev"),
        ("init", "plan"),
        ("template", "render"),
        ("dump", "export"),
        ("register", "service register"),
        ("options", "help options"),
    ] {
        let output = run(guess);
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{message}");
        assert!(message.contains(&format!("oarlock {command}")), "{message}");
        assert_eq!(message.matches("tip:").count(), 1, "{message}");
        printed(&format!("help {}", command.trim_start_matches("help ")));
    }
}

/// Returns the help of a command as Markdown, followed by that of its subcommands.
fn sections(words: &str) -> String {
    let help = printed(&format!("{words} --help"));
    let (own, _) = help.split_once("\nGlobal options:\n").expect("every help ends with them");
    let (own, guide) = own.split_once("\nManual:\n  docs/").unwrap_or((own, ""));
    let subcommands: Vec<String> = commands_in(own).into_iter().map(|(name, _)| name).collect();
    let is_top = !words.contains(' ');
    let mut text = format!("{} oarlock {words}\n\n", if is_top { "#" } else { "##" });
    if is_top {
        text += "[All commands](README.md) · [Global options](README.md#global-options-and-exit-codes)";
        if !guide.is_empty() {
            text += &format!(" · [Guide](../{})", guide.trim());
        }
        text += "\n\n";
    }
    if !subcommands.is_empty() {
        let link = |name: &String| format!("[{name}](#oarlock-{}-{name})", words.replace(' ', "-"));
        text += &format!("Subcommands: {}\n\n", subcommands.iter().map(link).collect::<Vec<_>>().join(", "));
    }
    text += &format!("```text\n{own}```\n");
    for name in subcommands {
        text += &format!("\n{}", sections(&format!("{words} {name}")));
    }
    text
}

/// Returns the page that lists all commands under the headings of the overview, and the global options.
fn index(summaries: &BTreeMap<String, String>) -> String {
    let mut text =
        "# Commands\n\nEach page has the help of one command of `oarlock`. For what all commands have in \
                    common, see\n[the command line](../command-line.md).\n"
            .to_owned();
    for (heading, names) in headings() {
        text += &format!("\n## {heading}\n\n| command | does |\n| --- | --- |\n");
        for (name, summary) in names.iter().filter_map(|name| summaries.get_key_value(name)) {
            text += &format!("| [`{name}`]({name}.md) | {summary} |\n");
        }
    }
    format!("{text}\n## Global options and exit codes\n\n```text\n{}```\n", printed("help options"))
}

#[test]
fn the_reference_is_the_help() {
    let summaries: BTreeMap<String, String> = commands_in(&printed("help commands")).into_iter().collect();
    let pages = summaries.keys().map(|name| (name.as_str(), sections(name)));
    let pages = pages.chain([("README", index(&summaries))]);
    let pages: BTreeMap<String, String> =
        pages.map(|(name, text)| (format!("{name}.md"), format!("{GENERATED}\n\n{text}"))).collect();
    let directory = root().join("docs/commands");
    fs::create_dir_all(&directory).expect("the tree is writable");
    let entries = fs::read_dir(&directory).expect("it exists");
    let files = entries.map(|entry| entry.expect("it can be listed").file_name());
    let mut stale: Vec<String> = files.map(|name| name.to_string_lossy().into_owned()).collect();
    stale.retain(|name| name.ends_with(".md") && !pages.contains_key(name));
    for (name, text) in &pages {
        if !fs::read_to_string(directory.join(name)).is_ok_and(|stored| stored == *text) {
            stale.push(name.clone());
        }
    }
    assert!(
        stale.is_empty() || std::env::var_os("UPDATE_GOLDENFILES").is_some(),
        "docs/commands differs from the help in {stale:?}; run this test with UPDATE_GOLDENFILES=1"
    );
    for name in stale {
        let path = directory.join(&name);
        let result = pages.get(&name).map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text));
        result.expect("the tree is writable");
    }
}
