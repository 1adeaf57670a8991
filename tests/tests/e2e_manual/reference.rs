//! Checks the lists of the manual against the product: error messages, and the index of pages.

use oarlock_tests::documentation::page::pages;
use oarlock_tests::root;
use std::path::Path;

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(root().join(path)).expect("the file is in the tree")
}

/// Returns the cells of all table rows below a heading of the second level.
fn rows<'p>(page: &'p str, heading: &str) -> Vec<Vec<&'p str>> {
    let section = page.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let lines = section.unwrap_or_else(|| panic!("the page has no heading {heading}")).lines();
    let rows = lines.filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'));
    rows.map(|row| row.split('|').map(str::trim).collect()).collect()
}

/// Returns the texts between backticks.
fn code(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// Appends the production code below a directory, without comments, and with each string in one line.
fn append_code(directory: &Path, all: &mut String) {
    for entry in std::fs::read_dir(directory).expect("the directory is in the tree") {
        let path = entry.expect("it can be listed").path();
        if path.file_stem().is_some_and(|name| name == "tests") {
            continue;
        }
        if path.is_dir() {
            append_code(&path, all);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = read(&path);
            let lines = text.lines().take_while(|line| *line != "mod tests {").map(str::trim_start);
            all.extend(lines.filter(|line| !line.starts_with("//")).map(|line| line.trim_end_matches('\\')));
        }
    }
}

#[test]
fn messages_under_troubleshooting_exist() {
    let mut source = String::new();
    for directory in ["server", "client/src", "cli/src"] {
        append_code(&root().join(directory), &mut source);
    }
    let page = read("docs/findings.md");
    let rows = rows(&page, "By message");
    // The last two cells are the meaning and the remedy.
    let messages = rows.iter().flat_map(|row| &row[..row.len() - 2]).flat_map(|cell| code(cell));
    let parts: Vec<&str> = messages.flat_map(|message| message.split('…')).map(str::trim).collect();
    assert!(parts.len() > 50, "the tables were not found");
    let missing: Vec<_> = parts.iter().filter(|part| !source.contains(**part)).collect();
    assert!(missing.is_empty(), "docs/findings.md quotes what no program says: {missing:?}");
}

#[test]
fn the_index_links_to_every_page() {
    let index = read("docs/README.md");
    for page in pages(&root()).iter().filter(|page| page.path != "docs/README.md") {
        let link = page.path.strip_prefix("docs/").map_or_else(|| format!("../{}", page.path), str::to_owned);
        assert!(index.contains(&format!("]({link}")), "add {link} to docs/README.md");
    }
}
