//! Parses the pages of the documentation, and finds the code in them.

use std::fs;
use std::path::Path;

/// Pages of the manual outside of `docs`.
pub const READMES: [&str; 4] =
    ["README.md", "client/README.md", "client/go/README.md", "client/python/README.md"];

/// A page of the documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Path of the page in the checkout.
    pub path: String,
    /// Code blocks in order.
    pub blocks: Vec<Block>,
    /// Code within sentences, with the line where each piece ends.
    pub mentions: Vec<(usize, String)>,
}

/// A code block between two fences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// Text behind the opening fence: the language, and perhaps options, as in `sh no-test`.
    pub info: String,
    /// The code, as a reader copies it.
    pub text: String,
    /// Line of the page where the code begins.
    pub line: usize,
    /// True if only empty lines separate this block from the previous one.
    pub follows: bool,
    /// The last heading before the block, without its `#`.
    pub heading: String,
}

/// Returns all pages for users below this directory.
pub fn pages(root: &Path) -> Vec<Page> {
    let mut paths = READMES.map(str::to_owned).to_vec();
    for directory in ["docs", "docs/guides"] {
        let entries = fs::read_dir(root.join(directory)).expect("the documentation is in the tree");
        let names = entries.map(|entry| entry.expect("it can be listed").file_name());
        let names = names.map(|name| name.to_string_lossy().into_owned());
        paths.extend(names.filter(|name| name.ends_with(".md")).map(|name| format!("{directory}/{name}")));
    }
    paths.sort();
    let read = |path: &String| fs::read_to_string(root.join(path)).expect("a page is text");
    paths.iter().map(|path| Page::parse(path, &read(path))).collect()
}

impl Page {
    /// Parses a page in Markdown.
    pub fn parse(path: &str, markdown: &str) -> Self {
        let mut page = Self { path: path.to_owned(), blocks: vec![], mentions: vec![] };
        // Indentation of the fence that opened the current block.
        let mut indent = None;
        let mut follows = false;
        let mut sentence = String::new();
        let mut heading = "";
        for (line, text) in (1..).zip(markdown.lines()) {
            let trimmed = text.trim_start();
            match (indent, trimmed.strip_prefix("```")) {
                (None, Some(info)) => {
                    indent = Some(text.len() - trimmed.len());
                    let info = info.trim().to_owned();
                    let heading = heading.to_owned();
                    page.blocks.push(Block { info, text: String::new(), line: line + 1, follows, heading });
                }
                (None, None) => {
                    follows &= trimmed.is_empty();
                    if text.starts_with('#') {
                        heading = text.trim_start_matches('#').trim();
                    }
                    page.mentions(line, trimmed, &mut sentence);
                }
                (Some(_), Some("")) => (indent, follows) = (None, true),
                (Some(indent), _) => {
                    let block = page.blocks.last_mut().expect("its fence was read");
                    block.text += text.get(indent..).unwrap_or(trimmed);
                    block.text.push('\n');
                }
            }
        }
        assert!(indent.is_none(), "{path}: the last block of code has no end");
        page
    }

    /// Collects the text between backticks in a sentence, which may continue in the next line.
    fn mentions(&mut self, line: usize, text: &str, sentence: &mut String) {
        if text.is_empty() {
            sentence.clear();
            return;
        }
        sentence.push_str(text);
        sentence.push(' ');
        while let Some((_, rest)) = sentence.split_once('`')
            && let Some((code, rest)) = rest.split_once('`')
        {
            self.mentions.push((line, code.to_owned()));
            *sentence = rest.to_owned();
        }
    }
}

impl Block {
    /// Returns whether the block is code in this language.
    pub fn is(&self, language: &str) -> bool {
        self.info.split_whitespace().next() == Some(language)
    }

    /// Returns whether the page exempts the block from the test.
    pub fn is_exempt(&self) -> bool {
        self.info.split_whitespace().skip(1).any(|word| word == "no-test" || word == "ignore")
    }

    /// Returns programs on which the block depends although it does not run them, as in `sh needs=etcdctl`.
    pub fn needs(&self) -> impl Iterator<Item = &str> {
        self.info.split_whitespace().filter_map(|word| word.strip_prefix("needs="))
    }

    /// Returns the name of the file as which a reader saves the block, if its first line is a comment with only a name,
    /// such as `# agent.toml`.
    pub fn file_name(&self) -> Option<&str> {
        let (leader, name) = self.text.lines().next()?.trim().split_once(' ')?;
        let is_name = |letter: char| letter.is_alphanumeric() || "-_./".contains(letter);
        (["#", "//", "--"].contains(&leader) && name.contains('.') && name.chars().all(is_name))
            .then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_found_with_their_lines() {
        let text =
            "Text\n```sh\na\n```\n\n```text\nb\n```\nand\n  ```sh no-test\n  c\n    d\n  ```\n```rust\n```\n";
        let page = Page::parse("a.md", text);
        let found = page.blocks.iter().map(|block| (block.line, &*block.info, &*block.text, block.follows));
        let expected = [
            (3, "sh", "a\n", false),
            (7, "text", "b\n", true),
            (11, "sh no-test", "c\n  d\n", false),
            (15, "rust", "", true),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
        assert!(page.blocks[2].is("sh") && page.blocks[2].is_exempt() && !page.blocks[0].is_exempt());
    }

    #[test]
    fn sentences_mention_code_across_lines() {
        let page = Page::parse("a.md", "Type `a` or `b\nc`.\n\n`d\n\n| `e` |\n```sh\n`f`\n```\n");
        assert_eq!(page.mentions, [(1, "a".into()), (2, "b c".into()), (6, "e".into())]);
    }

    #[test]
    fn a_file_is_named_by_its_first_line() {
        let name = |text: &str| {
            let page = Page::parse("a.md", &format!("```toml\n{text}\n```\n"));
            page.blocks[0].file_name().map(str::to_owned)
        };
        assert_eq!(name("# agent.toml\na = 1"), Some("agent.toml".into()));
        assert_eq!(name("// src/main.rs"), Some("src/main.rs".into()));
        assert_eq!(name("# an agent.toml"), None);
        assert_eq!(name("a = 1"), None);
    }
}
