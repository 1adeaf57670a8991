//! Checks rules of the source: dependencies between modules, the length of files and functions, unfinished code, and
//! broken links.

use std::fs;
use std::path::{Path, PathBuf};

/// Maximum number of lines of production code in one file.
const FILE_LINES_MAX: usize = 500;
/// Maximum number of lines in one function.
const FUNCTION_LINES_MAX: usize = 70;
/// Top folders with code.
const TOPS: [&str; 8] = ["server", "proto", "tls", "client", "cli", "tests", "jepsen", "bench"];

struct Source {
    path: String,
    text: String,
}

impl Source {
    /// Returns the text before the unit tests.
    fn production(&self) -> &str {
        self.text.split("#[cfg(test)]\nmod tests").next().unwrap_or("")
    }

    fn is_test(&self) -> bool {
        self.path.contains("/tests/")
            || self.path.contains("/examples/")
            || self.path.ends_with("tests.rs")
            || self.path.contains("testing")
    }
}

fn root() -> PathBuf {
    // Read at run time, because several checkouts may share compiled tests.
    let package = std::env::var("CARGO_MANIFEST_DIR").expect("cargo says where the package is");
    Path::new(&package).join("..")
}

fn sources() -> Vec<Source> {
    let mut all = Vec::new();
    for top in TOPS {
        collect(&root().join(top), "rs", &mut all);
    }
    assert!(all.len() > 50, "the tree was not found");
    all
}

/// Collects all files with this extension below a directory, except for generated ones.
fn collect(dir: &Path, wanted: &str, all: &mut Vec<Source>) {
    let Ok(entries) = fs::read_dir(dir) else { return };
    for entry in entries.flatten() {
        let path = entry.path();
        let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
        if path.is_dir() && !path.ends_with("target") && !is_hidden {
            collect(&path, wanted, all);
        } else if path.extension().is_some_and(|extension| extension == wanted) {
            let text = fs::read_to_string(&path).expect("a source is text");
            let path = path.strip_prefix(root()).expect("below the root").display().to_string();
            all.push(Source { path, text });
        }
    }
}

fn none(what: &str, found: &[String]) {
    assert!(found.is_empty(), "{what}:\n  {}", found.join("\n  "));
}

/// Returns the lines of code with their numbers. Strings and trailing comments are included, because names in them
/// count, too.
fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().enumerate().map(|(number, line)| (number + 1, line.trim()));
    lines.filter(|(_, line)| !line.starts_with("//"))
}

#[test]
fn every_file_says_what_it_is() {
    let silent =
        sources().into_iter().filter(|source| !source.text.starts_with("//!")).map(|source| source.path);
    none("files without a module comment", &silent.collect::<Vec<_>>());
}

#[test]
fn nothing_is_left_unfinished() {
    let words =
        [concat!("todo", "!("), concat!("TO", "DO"), concat!("FIX", "ME"), concat!("unimplemented", "!(")];
    let mut found = Vec::new();
    for source in sources() {
        for (number, line) in source.text.lines().enumerate() {
            if words.iter().any(|word| line.contains(word)) {
                found.push(format!("{}:{}: {}", source.path, number + 1, line.trim()));
            }
        }
    }
    none("unfinished", &found);
}

#[test]
fn files_fit_into_a_head() {
    let long = |source: &Source| !source.is_test() && source.production().lines().count() > FILE_LINES_MAX;
    let found: Vec<String> = sources()
        .iter()
        .filter(|source| long(source))
        .map(|source| format!("{}: {}", source.path, source.production().lines().count()))
        .collect();
    none("files with too many lines", &found);
}

#[test]
fn functions_fit_on_a_screen() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let mut begun: Option<(usize, usize, &str)> = None;
        for (number, line) in source.production().lines().enumerate() {
            let indent = line.len() - line.trim_start().len();
            let begins = line.trim_start().split(' ').take(4).any(|word| word == "fn");
            match begun {
                None if begins && !line.trim_end().ends_with(';') && !line.contains("//") => {
                    begun = Some((number, indent, line));
                }
                Some((first, at, head)) if indent == at && line.trim() == "}" => {
                    if number - first + 1 > FUNCTION_LINES_MAX {
                        found.push(format!("{}:{}: {}", source.path, first + 1, head.trim()));
                    }
                    begun = None;
                }
                Some((_, at, _))
                    if indent == at && (line.trim_end().ends_with(';') || line.contains(" }")) =>
                {
                    begun = None; // a declaration, or a function in a single line
                }
                _ => {}
            }
        }
    }
    none("functions with too many lines", &found);
}

#[test]
fn every_queue_is_bounded() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.path.starts_with("server/") && !source.is_test()) {
        for (number, line) in code(source.production()) {
            if line.contains("unbounded")
                || line.contains("mpsc::channel()")
                || line.contains("mpsc::channel::<")
            {
                found.push(format!("{}:{number}: {line}", source.path));
            }
        }
    }
    none("queues without a bound", &found);
}

/// The Makefile must build the whole workspace. A selection of packages changes the features of shared libraries, which
/// are then compiled a second time.
#[test]
fn everything_is_built_in_one_selection() {
    let text = fs::read_to_string(root().join("Makefile")).expect("it is there");
    let compiles =
        |line: &&str| ["build", "run", "bench"].iter().any(|verb| line.contains(&format!("cargo {verb}")));
    let lines: Vec<&str> = text.lines().filter(compiles).collect();
    assert!(!lines.is_empty(), "the Makefile builds");
    let other = lines.into_iter().filter(|line| !line.contains("--workspace")).map(str::to_owned);
    none("selections of their own in the Makefile", &other.collect::<Vec<_>>());
}

/// The fuzz targets must test the versions of libraries that the server is built with.
#[test]
fn fuzz_targets_have_the_versions_of_the_workspace() {
    let packages = |path: &str| -> Vec<String> {
        let text = fs::read_to_string(root().join(path)).expect("it is there");
        let name_and_version = |package: &str| package.lines().take(2).collect::<Vec<_>>().join(", ");
        text.split("[[package]]\n").skip(1).map(name_and_version).collect()
    };
    let workspace = packages("Cargo.lock");
    let own = ["\"arbitrary\"", "\"libfuzzer-sys\"", "\"oarlock-fuzz\""];
    let mut found = packages("tests/fuzz/Cargo.lock");
    found.retain(|package| !workspace.contains(package) && !own.iter().any(|name| package.contains(name)));
    none(
        "other versions; run `cp Cargo.lock tests/fuzz && (cd tests/fuzz && cargo update --workspace)`",
        &found,
    );
}

/// Folders of `server/node` from top to bottom, as `docs/internals/architecture.md` shows them. Each may use only lower ones. For
/// the server's crates, the compiler checks this.
const NODE: [&[&str]; 8] = [
    &["archive"],
    &["restore"],
    &["applier", "driver", "lifecycle", "runtime"],
    &["peer"],
    &["watch", "session"],
    &["request", "sites"],
    &["consensus"],
    &["storage"],
];

/// Words that a part of the source must not contain.
const LAYERS: [(&str, &[&str]); 16] = [
    ("server/types/src/", &["tokio", "slog", "Instant::now", "SystemTime", "HashMap"]),
    ("server/state/src/", &["oarlock_proto", "tokio", "slog", "Instant::now", "SystemTime", "HashMap"]),
    ("server/node/src/consensus/", &["tonic", "rocksdb"]),
    ("server/node/src/storage/", &["oarlock_types::Command", "tonic"]),
    ("server/node/src/session/", &["raft::", "tokio", "oarlock_proto"]),
    ("server/node/src/watch/", &["raft::", "tokio", "oarlock_proto"]),
    ("server/node/src/peer/", &["oarlock_types::Command"]),
    ("server/node/src/driver/", &["oarlock_proto::v1", "oarlock_proto::etcd", "tonic"]),
    ("server/node/src/applier/", &["oarlock_proto", "tonic"]),
    ("server/node/src/runtime/", &["oarlock_proto::v1", "oarlock_proto::etcd", "tonic"]),
    ("server/doors/src/", &["oarlock_node::consensus", "oarlock_node::storage"]),
    ("server/doors/src/ask/", &["oarlock_proto"]),
    ("server/doors/src/discovery/", &["crate::etcd", "crate::native"]),
    ("server/doors/src/etcd/", &["crate::discovery", "crate::native"]),
    ("server/doors/src/native/", &["crate::discovery", "crate::etcd"]),
    ("server/doors/src/json/", &["crate::etcd", "crate::native", "oarlock_node", "oarlock_types"]),
];

/// Modules that the subjects of the state must not use.
const ABOVE_SUBJECTS: &[&str] = &["crate::machine", "crate::auth", "crate::session"];

/// Words that parts of `server/state` must not contain: the machine may use the subjects, the subjects may use the code
/// for single entries, and that code may use neither.
const STATE_LAYERS: [(&str, &[&str]); 10] = [
    ("server/state/src/auth/", &["crate::machine"]),
    ("server/state/src/session/", &["crate::machine"]),
    ("server/state/src/kv/", ABOVE_SUBJECTS),
    ("server/state/src/cluster/", ABOVE_SUBJECTS),
    ("server/state/src/tree/", ABOVE_SUBJECTS),
    ("server/state/src/lock/", ABOVE_SUBJECTS),
    ("server/state/src/pool/", ABOVE_SUBJECTS),
    ("server/state/src/history/", ABOVE_SUBJECTS),
    ("server/state/src/entry/", ABOVE_SUBJECTS),
    (
        "server/state/src/entry/",
        &["crate::history", "crate::kv", "crate::cluster", "crate::tree", "crate::lock", "crate::pool"],
    ),
];

/// Returns whether a line contains these words, but not as the end of a longer word: `draft::` does not contain
/// `raft::`.
fn holds(line: &str, words: &str) -> bool {
    let is_whole = |(at, _): (usize, &str)| !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_');
    line.match_indices(words).any(is_whole)
}

#[test]
fn words_are_found_whole() {
    assert!(holds("use raft::Config;", "raft::") && holds("a(raft::x)", "raft::"));
    assert!(!holds("use crate::draft::Draft;", "raft::"));
}

#[test]
fn layers_know_only_what_lies_below() {
    let mut rows: Vec<(String, Vec<String>)> = Vec::new();
    for (depth, folders) in NODE.iter().enumerate() {
        let above: Vec<String> =
            NODE[..depth].iter().copied().flatten().map(|folder| format!("crate::{folder}")).collect();
        rows.extend(folders.iter().map(|folder| (format!("server/node/src/{folder}/"), above.clone())));
    }
    let named = LAYERS.into_iter().chain(STATE_LAYERS);
    rows.extend(
        named.map(|(part, words)| (part.to_owned(), words.iter().map(ToString::to_string).collect())),
    );
    let mut found = Vec::new();
    let all = sources();
    for (part, words) in rows {
        let mut sources =
            all.iter().filter(|source| source.path.starts_with(&part) && !source.is_test()).peekable();
        assert!(sources.peek().is_some(), "there is nothing in {part}");
        for source in sources {
            for (number, line) in code(source.production()) {
                let names =
                    |word: &&String| holds(line, word) && (line.starts_with("use ") || line.contains("::"));
                if let Some(word) = words.iter().find(names) {
                    found.push(format!("{}:{number}: {word}: {line}", source.path));
                }
            }
        }
    }
    none("a layer names what it must not know", &found);
}

/// A module with submodules must be a folder with `mod.rs`. Test programs are exempt, because they have the name of
/// their file.
#[test]
fn modules_with_files_of_their_own_are_one_folder() {
    let all = sources();
    let has_folder = |source: &&Source| {
        let folder = format!("{}/", source.path.trim_end_matches(".rs"));
        all.iter().any(|other| other.path.starts_with(&folder))
    };
    let modules = all.iter().filter(|source| !source.path.contains("/tests/"));
    let found: Vec<String> = modules.filter(has_folder).map(|source| source.path.clone()).collect();
    none("a module beside its folder; move it to `mod.rs`", &found);
}

/// The placement of shards may change with any version, but `apply` must have the same result on all members.
#[test]
fn apply_does_not_know_placement() {
    let may = |path: &str| {
        path == "server/state/src/pool/mod.rs" || path.starts_with("server/state/src/pool/placement")
    };
    let mut found = Vec::new();
    for source in sources() {
        if source.path.starts_with("server/state/src/") && !may(&source.path) {
            let named = code(source.production()).filter(|(_, line)| line.contains("placement"));
            found.extend(named.map(|(number, line)| format!("{}:{number}: {line}", source.path)));
        }
    }
    none("apply names placement", &found);
}

#[test]
fn only_consensus_and_storage_name_the_raft_crate() {
    let allowed = [
        "server/node/src/consensus/",
        "server/node/src/storage/",
        "server/node/src/restore/",
        "tests/",
        "jepsen/",
        "bench/",
    ];
    let found: Vec<String> = sources()
        .iter()
        .filter(|source| !allowed.iter().any(|part| source.path.starts_with(part)) && !source.is_test())
        .flat_map(|source| {
            code(source.production())
                .filter(|(_, line)| line.contains("eraftpb::") || line.starts_with("use raft::"))
                .map(|(number, line)| format!("{}:{number}: {line}", source.path))
                .collect::<Vec<_>>()
        })
        .collect();
    none("the raft crate is named", &found);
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
fn broken(page: &Source, link: &str) -> Option<String> {
    if link.contains("://") || link.starts_with("mailto:") {
        return None;
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let own = root().join(&page.path);
    let target = if file.is_empty() { own } else { own.parent().expect("it lies in a folder").join(file) };
    if !target.exists() {
        return Some(format!("{}: {link}: there is no such file", page.path));
    }
    let is_there = anchor.is_empty()
        || fs::read_to_string(&target).is_ok_and(|text| anchors(&text).iter().any(|name| name == anchor));
    (!is_there).then(|| format!("{}: {link}: there is no such heading", page.path))
}

fn pages() -> Vec<Source> {
    let mut pages = Vec::new();
    collect(&root(), "md", &mut pages);
    assert!(pages.len() > 20, "the manual was not found");
    pages
}

#[test]
fn links_between_pages_lead_somewhere() {
    let mut found = Vec::new();
    for page in pages() {
        found.extend(prose(&page.text).flat_map(links).filter_map(|link| broken(&page, link)));
    }
    none("links that lead nowhere", &found);
}

#[test]
fn broken_links_are_found() {
    let page = |text: &str| Source { path: "docs/internals/testing.md".to_owned(), text: text.to_owned() };
    let text =
        "# `a_b`: C, d\n```\n# no heading [x](no link)\n```\n## One\n## One\n[y](z.md#one) ![p](q.svg)";
    assert_eq!(anchors(text), ["a_b-c-d", "one", "one-1"]);
    assert_eq!(prose(text).flat_map(links).collect::<Vec<_>>(), ["z.md#one", "q.svg"]);
    assert_eq!(broken(&page(""), "../README.md"), None);
    assert_eq!(broken(&page(""), "https://example.com/none"), None);
    assert!(broken(&page(""), "none.md").is_some_and(|why| why.ends_with("no such file")));
    assert!(broken(&page(""), "../README.md#none-of-it").is_some_and(|why| why.ends_with("no such heading")));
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

/// Files that pages mention must exist, and so must pages that comments mention.
#[test]
fn files_that_texts_name_exist() {
    let names: Vec<&str> =
        named("see `docs/internals/testing.md`, server/src/b.rs. Not x/c.rs, docs/*.md or client/server")
            .collect();
    assert_eq!(names, ["docs/internals/testing.md", "server/src/b.rs"]);
    let mut found = Vec::new();
    let mut look = |source: &Source, name: &str| {
        let beside = root().join(&source.path).parent().expect("it lies in a folder").join(name);
        if !root().join(name).exists() && !beside.exists() {
            found.push(format!("{}: {name}", source.path));
        }
    };
    for page in pages() {
        prose(&page.text).flat_map(named).for_each(|name| look(&page, name));
    }
    for source in sources() {
        let lines = source.text.lines().filter(|line| line.contains(".md"));
        lines.flat_map(named).filter(|name| name.ends_with(".md")).for_each(|name| look(&source, name));
    }
    none("texts name what is not there", &found);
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

/// End-to-end tests that pages mention must exist.
#[test]
fn tests_that_pages_name_exist() {
    let names: Vec<_> = named_tests("`cargo test --test e2e_a b::c` or `e2e_d e::`, not `f g::`").collect();
    assert_eq!(names, [("e2e_a", "b"), ("e2e_d", "e")]);
    let all = sources();
    let is_there = |program: &str, module: &str| {
        let begin = format!("/tests/{program}/{module}");
        all.iter().any(|source| {
            let rest = source.path.split_once(&begin).map_or("", |(_, rest)| rest);
            rest.starts_with('/') || rest == ".rs"
        })
    };
    let mut found = Vec::new();
    for page in pages() {
        let names = prose(&page.text).flat_map(named_tests);
        let missing = names.filter(|(program, module)| !is_there(program, module));
        found.extend(missing.map(|(program, module)| format!("{}: {program} {module}::", page.path)));
    }
    none("pages name tests that are not there", &found);
}
