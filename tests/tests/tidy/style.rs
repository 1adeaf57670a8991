//! Rules for single files, and for the Makefile.

use crate::tree::{Source, Tree};
use std::collections::BTreeSet;
use std::path::Path;

/// Maximum number of lines of production code in one file.
const FILE_LINES_MAX: usize = 500;

pub fn every_file_says_what_it_is(tree: &Tree) -> Vec<String> {
    let undocumented = tree.sources().filter(|source| !source.text.starts_with("//!"));
    undocumented.map(|source| format!("{}: no module comment", source.path)).collect()
}

pub fn nothing_is_left_unfinished(tree: &Tree) -> Vec<String> {
    let words =
        [concat!("todo", "!("), concat!("TO", "DO"), concat!("FIX", "ME"), concat!("unimplemented", "!(")];
    let mut found = Vec::new();
    for source in tree.sources() {
        for (number, line) in source.text.lines().enumerate() {
            if words.iter().any(|word| line.contains(word)) {
                found.push(format!("{}:{}: {}", source.path, number + 1, line.trim()));
            }
        }
    }
    found
}

pub fn files_are_short(tree: &Tree) -> Vec<String> {
    let lengths = tree.production("").map(|source| (source.path, source.production_lines().len()));
    let long = lengths.filter(|(_, lines)| *lines > FILE_LINES_MAX);
    long.map(|(path, lines)| format!("{path}: {lines} lines; the limit is {FILE_LINES_MAX}")).collect()
}

pub fn every_queue_is_bounded(tree: &Tree) -> Vec<String> {
    let words = ["unbounded", "mpsc::channel()", "mpsc::channel::<"];
    let is_unbounded = |line: &str| words.iter().any(|word| line.contains(word));
    tree.production("server/").flat_map(|source| source.search(is_unbounded)).collect()
}

/// Each line of the JSON log has the keys `level`, `msg` and `ts`. Most parsers let a second field of that name replace them.
pub fn log_fields_have_no_reserved_names(tree: &Tree) -> Vec<String> {
    let fields = ["level", "msg", "ts"].map(|name| format!("\"{name}\" =>"));
    let is_reserved = |line: &str| fields.iter().any(|field| line.contains(field));
    tree.production("server/").flat_map(|source| source.search(is_reserved)).collect()
}

/// Several checkouts share what is compiled, so a program must ask for its checkout at run time.
pub fn no_program_contains_the_path_of_its_checkout(tree: &Tree) -> Vec<String> {
    let has_path = |source: &Source<'_>| source.text.contains(concat!("env", "!(\"CARGO_MANIFEST_"));
    let found = tree.sources().filter(has_path);
    found.map(|source| format!("{}: call `oarlock_test_cluster::root` instead", source.path)).collect()
}

/// The Makefile must build the whole workspace. A selection of packages changes the features of shared libraries, which
/// are then compiled a second time.
pub fn everything_is_built_in_one_selection(tree: &Tree) -> Vec<String> {
    let text = tree.get("Makefile").unwrap_or_default();
    let compiles =
        |line: &&str| ["build", "run", "bench"].iter().any(|verb| line.contains(&format!("cargo {verb}")));
    let lines: Vec<&str> = text.lines().filter(compiles).collect();
    if lines.is_empty() {
        return vec!["the Makefile builds nothing".to_owned()];
    }

    let partial = lines.into_iter().filter(|line| !line.contains("--workspace"));
    partial.map(|line| format!("Makefile: no --workspace: {line}")).collect()
}

/// A module with submodules must be a folder with `mod.rs`. Test programs are exempt, because they have the name of
/// their file.
pub fn modules_with_files_of_their_own_are_one_folder(tree: &Tree) -> Vec<String> {
    let folders: BTreeSet<&Path> =
        tree.sources().flat_map(|source| Path::new(source.path).ancestors()).collect();
    let modules = tree.sources().filter(|source| !source.path.contains("/tests/"));
    let outside = modules.filter(|source| folders.contains(Path::new(source.path.trim_end_matches(".rs"))));
    outside.map(|source| format!("{}: move it into its folder, as mod.rs", source.path)).collect()
}
