//! Runs the commands of the documentation as they are printed.
//!
//! `OARLOCK_PAGES=guides/locks` tests only the pages whose path contains this text.

use oarlock_tests::documentation::PageRunner;
use oarlock_tests::documentation::page::{Page, pages};
use oarlock_tests::installation::{INSTALL_PAGE, Installation, scratch};
use oarlock_tests::root;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Maximum number of blocks that a page may exempt from this test.
const EXEMPT_MAX: usize = 3;
/// Number of pages that are tested concurrently. Each has three members of its own.
const READERS: usize = 2;
/// Time within which commands must end, even on a busy machine. The longest is a runbook that rewinds four databases.
const PATIENCE: Duration = Duration::from_secs(180);

/// Pages that do not run on the recommended installation, because their commands use clear text, start members of
/// their own, turn authentication on, or call a shim without a token.
const ON_OPEN_CLUSTER: &[&str] = &[
    "README.md",
    "client/README.md",
    "docs/command-line.md",
    "docs/http-and-dns.md",
    "docs/from-etcd.md",
    "docs/guides/durable-execution.md",
    "docs/guides/elections.md",
    "docs/guides/shim.md",
    "docs/guides/transactions.md",
    "docs/languages.md",
    "docs/operations.md",
    "docs/protocol.md",
    "docs/security.md",
    "docs/settings.md",
    "docs/sites.md",
    "docs/tls.md",
];

/// Starts the shell for a page, with its cluster. Returns `None`, and skips the page, if this machine does not meet a
/// requirement.
fn start_shell(page: &Page, scratch: &Path) -> Option<PageRunner> {
    if !ON_OPEN_CLUSTER.contains(&page.path.as_str()) {
        let mut installation = Installation::start_cluster(scratch)?;
        installation.succeeds(&format!("cd {:?}", root()));
        installation.runner.typed = 0;
        return Some(installation.runner);
    }
    let mut reader = match PageRunner::new(&root(), scratch, PATIENCE) {
        Ok(reader) => reader,
        Err(lacking) => {
            oarlock_skip::skip("namespaces", format!("{}: {lacking}", page.path));
            return None;
        }
    };
    let starts_its_own = |text: &str| text.contains("make cluster") || text.contains("oarlock dev");
    if !page.blocks.iter().any(|block| block.is("sh") && !block.is_exempt() && starts_its_own(&block.text)) {
        reader.start_members();
    }
    Some(reader)
}

/// Runs the commands of a page in a private environment, and returns the differences from the page.
fn read(page: &Page) -> Vec<String> {
    let scratch = scratch();
    let Some(mut reader) = start_shell(page, scratch.path()) else { return Vec::new() };
    let has_databases = page.blocks.iter().any(|block| block.text.contains("OARLOCK_RESOURCES"));
    if has_databases && !reader.start_databases(scratch.path()) {
        return Vec::new();
    }
    let begun = Instant::now();
    reader.run(page);
    println!("{}: {} commands in {:.1?}", page.path, reader.typed, begun.elapsed());
    reader.exempt.iter().for_each(|exempt| println!("  exempt: {exempt}"));
    if !reader.failures.is_empty() {
        println!("  logs are kept in {}", scratch.keep().display());
    }
    reader.failures.clone()
}

#[test]
fn what_the_pages_say_to_type_works() {
    let mut pages = pages(&root());
    // The module `installation` follows this page.
    pages.retain(|page| page.path != INSTALL_PAGE);
    let wanted = std::env::var("OARLOCK_PAGES").unwrap_or_default();
    let has_commands = |page: &&Page| page.blocks.iter().any(|block| block.is("sh") && !block.is_exempt());
    let queue = Mutex::new(pages.iter().filter(|page| page.path.contains(&wanted)).filter(has_commands));
    let next = || queue.lock().expect("no reader panics here").next();
    let results = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..READERS {
            scope.spawn(|| {
                while let Some(page) = next() {
                    let result = read(page);
                    results.lock().expect("no reader panics here").push(result);
                }
            });
        }
    });
    let results = results.into_inner().expect("no reader panicked");
    assert!(!results.is_empty(), "no page is called {wanted:?}");
    let failures: Vec<String> = results.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{} failed:\n\n{}", failures.len(), failures.join("\n"));
}

/// Rust programs on pages must be equal to files of the checkout, which are compiled.
#[test]
fn programs_on_pages_are_those_of_the_tree() {
    let mut found = 0;
    for page in pages(&root()) {
        for block in page.blocks.iter().filter(|block| block.is("rust")) {
            let Some(name) = block.file_name() else { continue };
            let file = std::fs::read_to_string(root().join(name)).unwrap_or_else(|_| panic!("no {name}"));
            let shown = block.text.split_once('\n').map_or("", |(_, program)| program);
            assert_eq!(shown, file, "{}:{} is not {name}", page.path, block.line);
            found += 1;
        }
    }
    assert!(found > 0, "the guide to transactions has one");
}

#[test]
fn few_blocks_are_exempt() {
    for page in pages(&root()) {
        let exempt = page.blocks.iter().filter(|block| block.is_exempt()).count();
        assert!(exempt <= EXEMPT_MAX, "{}: {exempt} blocks of code are tested by nobody", page.path);
    }
}

/// Page with a mistake of each kind.
const WRONG: &str = "\
```sh
echo one; export TWO=two
nonsense
```

```sh
false | cat; true
sh -c 'exit 4'     # exit code 4 if it is taken
sh -c 'exit 5'     # exit code 4 if it is taken
echo $TWO 17 ways && ./report \"$TWO\"
```

```text
two 3 ways
./report two
three
```

```sh
# in another terminal
echo begun; sleep 4; echo done 1 of 2; exec sleep 600
```

```text
begun
done 2 of 3
ended
```

```sh
oarlock 'has no end
```

```sh no-test
never
```

```toml
# made.toml
a = 1
```

```sh
grep -q 'a = 1' made.toml
sleep 600
never
```
";

#[test]
fn mistakes_are_found_where_they_are() {
    let page = Page::parse("guides/wrong.md", WRONG);
    let scratch = tempfile::tempdir().expect("the temporary directory is writable");
    let mut reader = match PageRunner::new(&root(), scratch.path(), Duration::from_secs(5)) {
        Ok(reader) => reader,
        Err(lacking) => return oarlock_skip::skip("namespaces", lacking),
    };
    reader.run(&page);
    let expected = [
        ("guides/wrong.md:3: ended with 127", "wrong.md:3: line 1: nonsense: command not found"),
        ("guides/wrong.md:7: ended with 1", "$ false | cat; true"),
        ("guides/wrong.md:9: ended with 5", "exit 5"),
        ("guides/wrong.md:14: not printed", "$ three\n  | two 17 ways\n  | ./report two\n"),
        ("guides/wrong.md:31: ", "has no end"),
        ("guides/wrong.md:45: did not end", "sleep 600"),
        ("guides/wrong.md:25: not printed", "$ ended\n  | begun\n  | done 1 of 2\n"),
    ];
    let all = reader.failures.join("\n");
    assert_eq!(reader.failures.len(), expected.len(), "{all}");
    for (failure, (begin, part)) in reader.failures.iter().zip(expected) {
        assert!(failure.starts_with(begin) && failure.contains(part), "not {begin}, {part}:\n{failure}");
    }
    assert_eq!(reader.exempt, ["guides/wrong.md:35: sh no-test"]);
    assert!(!root().join("made.toml").exists() && !root().join("report").exists());
}
