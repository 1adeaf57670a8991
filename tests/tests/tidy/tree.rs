//! The files that a rule checks: those of the checkout, or of an example.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Top folders with code.
pub const TOPS: [&str; 8] = ["server", "proto", "tls", "client", "cli", "tests", "jepsen", "bench"];

/// Files and folders by their paths from the root. Only Rust sources, pages and the Makefile have their text.
pub struct Tree(BTreeMap<String, String>);

/// A file of a [`Tree`].
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub path: &'a str,
    pub text: &'a str,
}

impl Tree {
    /// Reads a checkout, without what builds and tools have left in it.
    pub fn read(root: &Path) -> Self {
        let mut files = BTreeMap::new();
        let mut folders = vec![root.to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).expect("the folder can be read") {
                let entry = entry.expect("the folder can be read");
                let name = entry.file_name().to_string_lossy().into_owned();
                let path = entry.path();

                let mut text = String::new();
                if path.is_dir() {
                    let is_hidden = name.starts_with('.') && name != ".ci" && name != ".github";
                    if is_hidden || name == "target" || name == "node_modules" {
                        continue;
                    }
                    folders.push(path.clone());
                } else if name.ends_with(".rs") || name.ends_with(".md") || name == "Makefile" {
                    text = fs::read_to_string(&path).expect("a source is text");
                }
                files.insert(path.strip_prefix(root).expect("below the root").display().to_string(), text);
            }
        }
        Self(files)
    }

    pub fn from_files(files: &[(&str, &str)]) -> Self {
        Self(files.iter().map(|&(path, text)| (path.to_owned(), text.to_owned())).collect())
    }

    /// Returns the text of a file or folder, if it exists. The path may contain `.` and `..`.
    pub fn get(&self, path: &str) -> Option<&str> {
        let mut parts = Vec::new();
        for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
            if part == ".." {
                parts.pop()?;
            } else {
                parts.push(part);
            }
        }
        if parts.is_empty() { Some("") } else { self.0.get(&parts.join("/")).map(String::as_str) }
    }

    /// Returns all Rust files.
    pub fn sources(&self) -> impl Iterator<Item = Source<'_>> {
        self.files().filter(|file| file.path.ends_with(".rs"))
    }

    /// Returns the Rust files below a folder that are neither tests nor examples.
    pub fn production(&self, folder: &str) -> impl Iterator<Item = Source<'_>> {
        self.sources().filter(move |source| source.path.starts_with(folder) && !source.is_test())
    }

    /// Returns all Markdown files.
    pub fn pages(&self) -> impl Iterator<Item = Source<'_>> {
        self.files().filter(|file| file.path.ends_with(".md"))
    }

    fn files(&self) -> impl Iterator<Item = Source<'_>> {
        self.0.iter().map(|(path, text)| Source { path, text })
    }
}

impl<'a> Source<'a> {
    /// Returns the lines outside of the unit tests, with their numbers.
    pub fn production_lines(self) -> Vec<(usize, &'a str)> {
        let mut kept = Vec::new();
        let mut lines = (1..).zip(self.text.lines()).peekable();
        while let Some((number, line)) = lines.next() {
            // Only a module with a body is left out. After `mod tests;`, production code goes on.
            if line == "#[cfg(test)]" && lines.peek().is_some_and(|(_, next)| *next == "mod tests {") {
                lines.find(|(_, line)| *line == "}");
            } else {
                kept.push((number, line));
            }
        }
        kept
    }

    /// Returns the lines of tests and of their helpers, with their numbers.
    pub fn test_lines(self) -> Vec<(usize, &'a str)> {
        let lines = (1..).zip(self.text.lines());
        if self.is_test() {
            return lines.collect();
        }
        let production = self.production_lines();
        lines.filter(|line| production.binary_search(line).is_err()).collect()
    }

    /// Returns the matching lines of production code as `path:number: line`. Strings and trailing comments are searched,
    /// too. An import with braces counts as one line for each of its paths.
    pub fn search(self, matches: impl Fn(&str) -> bool) -> Vec<String> {
        let lines = self.production_lines().into_iter().map(|(number, line)| (number, line.trim()));
        let mut lines = lines.filter(|(_, line)| !line.starts_with("//"));

        let mut found = Vec::new();
        while let Some((number, line)) = lines.next() {
            let is_import = line.starts_with("use ") || (line.starts_with("pub") && line.contains(" use "));
            let mut code = line.to_owned();
            while is_import
                && !code.contains(';')
                && let Some((_, next)) = lines.next()
            {
                code += next;
            }

            let parts = if is_import { expand_import(&code) } else { vec![code] };
            let matching = parts.iter().filter(|part| matches(part));
            found.extend(matching.map(|part| format!("{}:{number}: {part}", self.path)));
        }
        found
    }

    /// Turns a path that is relative to this file's folder into one for [`Tree::get`].
    pub fn beside(self, relative: &str) -> String {
        format!("{}/../{relative}", self.path)
    }

    fn is_test(self) -> bool {
        // The libraries in the top folder `tests` follow the rules for production code.
        let mut parts = self.path.trim_end_matches(".rs").split('/').skip(1);
        self.path.contains("/examples/")
            || parts.any(|part| part == "tests" || part == "testing" || part.ends_with("_tests"))
    }
}

/// Turns `use a::{b, c};` into `use a::b` and `use a::c`.
fn expand_import(statement: &str) -> Vec<String> {
    const DELIMITERS: [char; 4] = ['{', '}', ',', ';'];
    let mut prefixes = Vec::new();
    let mut paths = Vec::new();
    for piece in statement.split_inclusive(DELIMITERS) {
        let name = piece.trim_end_matches(DELIMITERS).trim();
        if piece.ends_with('{') {
            prefixes.push(name);
        } else if !name.is_empty() {
            paths.push(prefixes.concat() + name);
        }
        if piece.ends_with('}') {
            prefixes.pop();
        }
    }
    paths
}

#[test]
fn only_unit_tests_and_comments_are_left_out() {
    let text = "#[cfg(test)]\nmod tests;\nx\n// x\n#[cfg(test)]\nmod tests {\n    x\n}\nx";
    let found = Source { path: "a.rs", text }.search(|line| line.contains('x'));
    assert_eq!(found, ["a.rs:3: x", "a.rs:9: x"]);
}

#[test]
fn nested_imports_are_expanded() {
    assert_eq!(expand_import("use a::{b::{c, d}, e,};"), ["use a::b::c", "use a::b::d", "use a::e"]);
}
