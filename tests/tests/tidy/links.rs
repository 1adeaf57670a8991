//! Rules for the links, files and tests that pages and comments name.

use crate::tree::{Source, TOPS, Tree};

pub fn links_between_pages_lead_somewhere(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for page in tree.pages() {
        found.extend(prose(page.text).flat_map(links).filter_map(|link| broken(tree, page, link)));
    }
    found
}

/// Files that pages mention must exist, and so must pages that comments mention.
pub fn files_that_texts_name_exist(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    let mut check = |source: Source, name: &str| {
        if tree.get(name).is_none() && tree.get(&source.beside(name)).is_none() {
            found.push(format!("{}: {name}", source.path));
        }
    };

    for page in tree.pages() {
        prose(page.text).flat_map(named).for_each(|name| check(page, name));
    }
    for source in tree.sources() {
        let lines = source.text.lines().filter(|line| line.contains(".md"));
        lines.flat_map(named).filter(|name| name.ends_with(".md")).for_each(|name| check(source, name));
    }
    found
}

/// End-to-end tests that pages mention must exist.
pub fn tests_that_pages_name_exist(tree: &Tree) -> Vec<String> {
    let is_there = |program: &str, module: &str| {
        let begin = format!("/tests/{program}/{module}");
        tree.sources().any(|source| {
            let rest = source.path.split_once(&begin).map_or("", |(_, rest)| rest);
            rest.starts_with('/') || rest == ".rs"
        })
    };
    let mut found = Vec::new();
    for page in tree.pages() {
        let names = prose(page.text).flat_map(named_tests);
        let missing = names.filter(|(program, module)| !is_there(program, module));
        found.extend(missing.map(|(program, module)| format!("{}: {program} {module}::", page.path)));
    }
    found
}

/// Returns the lines of a page that are not in a code block.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// Returns the anchors of a page's headings, as GitHub and others generate them.
fn anchors(text: &str) -> Vec<String> {
    let mut anchors: Vec<String> = Vec::new();
    for heading in prose(text).filter(|line| line.starts_with('#')) {
        let words = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = words.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
        let name: String = kept.map(|c| if c == ' ' { '-' } else { c }).collect();
        let again = (1..).map(|number| format!("{name}-{number}"));
        let free = std::iter::once(name.clone()).chain(again).find(|name| !anchors.contains(name));
        anchors.extend(free);
    }
    anchors
}

/// Returns the targets of links and pictures in a line.
fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next())
}

/// Explains why a link of a page is broken. Returns `None` if it is not.
fn broken(tree: &Tree, page: Source, link: &str) -> Option<String> {
    if link.contains("://") || link.starts_with("mailto:") {
        return None;
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { Some(page.text) } else { tree.get(&page.beside(file)) };
    let Some(text) = target else {
        return Some(format!("{}: {link}: there is no such file", page.path));
    };
    let is_there = anchor.is_empty() || anchors(text).iter().any(|name| name == anchor);
    (!is_there).then(|| format!("{}: {link}: there is no such heading", page.path))
}

/// Returns the files of the checkout whose full path is in a line, such as `docs/internals/testing.md`.
fn named(line: &str) -> impl Iterator<Item = &str> {
    let belongs = |c: char| c.is_alphanumeric() || "/._-*<>{}$…".contains(c);
    let words = line.split(move |c| !belongs(c)).map(|word| word.trim_end_matches(['.', '/']));
    words.filter(|word| {
        let (top, rest) = word.split_once('/').unwrap_or_default();
        let is_pattern = rest.contains(['*', '<', '{', '$', '…']);
        // "client/server" is not a file.
        (TOPS.contains(&top) || top == "docs") && rest.contains(['/', '.']) && !is_pattern
    })
}

/// Returns the end-to-end tests in a line, such as `e2e_cluster faults::`, each as its program and module.
fn named_tests(line: &str) -> impl Iterator<Item = (&str, &str)> {
    line.split('`').skip(1).step_by(2).filter_map(|span| {
        let (before, path) = span.rsplit_once(' ')?;
        let program = before.rsplit(' ').next()?;
        let (module, _) = path.split_once("::")?;
        program.starts_with("e2e_").then_some((program, module))
    })
}

#[test]
fn anchors_and_links_are_parsed() {
    let text =
        "# `a_b`: C, d\n```\n# no heading [x](no link)\n```\n## One\n## One\n[y](z.md#one) ![p](q.svg)";
    assert_eq!(anchors(text), ["a_b-c-d", "one", "one-1"]);
    assert_eq!(prose(text).flat_map(links).collect::<Vec<_>>(), ["z.md#one", "q.svg"]);
}

#[test]
fn names_of_files_and_tests_are_parsed() {
    let names: Vec<&str> =
        named("see `docs/internals/testing.md`, server/src/b.rs. Not x/c.rs, docs/*.md or client/server")
            .collect();
    assert_eq!(names, ["docs/internals/testing.md", "server/src/b.rs"]);

    let names: Vec<_> = named_tests("`cargo test --test e2e_a b::c` or `e2e_d e::`, not `f g::`").collect();
    assert_eq!(names, [("e2e_a", "b"), ("e2e_d", "e")]);
}
