//! Holds each page of the manual to its size, so that the manual stays one that people can read.

use oarlock_tests::documentation::page::READMES;
use oarlock_tests::root;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Maximum number of words of all pages together.
const MANUAL_WORDS_MAX: usize = 68_000;
/// Directories that do not count: pages for contributors, and the generated reference.
const APART: [&str; 2] = ["docs/internals", "docs/commands"];

/// Adds the number of words of each page below a directory of the checkout. Code counts, too.
fn count_words(path: &Path, sizes: &mut BTreeMap<String, usize>) {
    let name = path.strip_prefix(root()).expect("it is in the checkout").to_string_lossy().into_owned();
    if path.is_dir() && !APART.contains(&name.as_str()) {
        for entry in fs::read_dir(path).expect("it can be listed") {
            count_words(&entry.expect("it can be listed").path(), sizes);
        }
    } else if path.extension().is_some_and(|extension| extension == "md") {
        sizes.insert(name, fs::read_to_string(path).expect("a page is text").split_whitespace().count());
    }
}

/// Reads the maximum number of words of each page.
fn read_limits() -> BTreeMap<String, usize> {
    let text = fs::read_to_string(root().join("tests/page-sizes.txt")).expect("it is in the tree");
    let parse = |line: &str| {
        let (words, page) = line.trim().split_once(' ').expect("a line has a number and a page");
        (page.to_owned(), words.parse().expect("a line begins with a number"))
    };
    text.lines().filter(|line| !line.starts_with('#')).map(parse).collect()
}

#[test]
fn no_page_is_longer_than_its_limit() {
    let limits = read_limits();
    let mut sizes = BTreeMap::new();
    for path in READMES.into_iter().chain(["docs"]) {
        count_words(&root().join(path), &mut sizes);
    }
    assert!(sizes.keys().eq(limits.keys()), "tests/page-sizes.txt must list exactly these: {sizes:#?}");
    let too_long: Vec<_> = sizes.iter().filter(|(page, words)| **words > limits[*page]).collect();
    assert!(too_long.is_empty(), "shorten these pages, or take the words from another one: {too_long:?}");
    let allowed: usize = limits.values().sum();
    assert!(allowed <= MANUAL_WORDS_MAX, "the limits add up to {allowed} words");
}
