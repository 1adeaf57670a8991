//! Limits the size of the manual, so that people can read all of it. To see the number of words of each page:
//!
//! ```text
//! cargo test --test e2e_manual sizes:: -- --nocapture
//! ```

use oarlock_tests::documentation::page::READMES;
use oarlock_tests::root;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Maximum number of words of all pages together.
const MANUAL_WORDS_MAX: usize = 65_000;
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

#[test]
fn the_manual_is_not_longer_than_its_limit() {
    let mut sizes = BTreeMap::new();
    for path in READMES.into_iter().chain(["docs"]) {
        count_words(&root().join(path), &mut sizes);
    }
    for (page, words) in &sizes {
        println!("{words:6} {page}");
    }

    let total: usize = sizes.values().sum();
    println!("{total:6} in all, of at most {MANUAL_WORDS_MAX}");
    assert!(total <= MANUAL_WORDS_MAX, "the manual has {total} words; shorten it to {MANUAL_WORDS_MAX}");
}
