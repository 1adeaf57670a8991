//! Runs the commands of the documentation as they are printed.
//!
//! `OARLOCK_PAGES=guides/locks` tests only the pages whose path contains this text. Commas separate several texts.

use super::from_etcd::MIGRATION_PAGE;
use super::installation::RECOVERY_PAGE;
use oarlock_test_cluster::PATIENCE;
use oarlock_tests::documentation::PageRunner;
use oarlock_tests::documentation::page::{Page, pages};
use oarlock_tests::documentation::programs::is_program_body;
use oarlock_tests::installation::{INSTALL_PAGE, Installation, scratch};
use oarlock_tests::root;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Maximum number of blocks that a page may exempt from this test.
const EXEMPT_MAX: usize = 3;
/// Number of pages that are tested concurrently. Each has three members of its own.
const READERS: usize = 2;

/// Page that is no part of the manual, but whose commands are tested in the same way.
const GAME_DAY_PAGE: &str = "deploy/failover/README.md";

/// Pages that tell the reader to save a file from another page, each with the file's name and that page.
const BORROWED_FILES: [(&str, &str, &str); 2] = [
    ("docs/guides/durable-execution.md", "bank.py", "docs/guides/shim.md"),
    ("docs/guides/journal.md", "shop.py", "docs/guides/messages.md"),
];

/// Pages that do not run on the recommended installation, each with the reason.
const ON_OPEN_CLUSTER: &[&str] = &[
    "README.md",          // starts a cluster on this machine
    "docs/operations.md", // starts its own members
    "docs/security.md",   // turns authentication on
    "docs/sites.md",      // starts its own members, and kills those of `make cluster`
    "docs/tls.md",        // makes its own certificates and member
    "docs/tutorial.md",   // starts a cluster on this machine, and kills its leader
];

/// READMEs that install a client library into a new project, each with its tool for that.
const IN_NEW_PROJECT: [(&str, &str); 2] = [("client/go/README.md", "go"), ("client/python/README.md", "pip")];

/// Command that connects the client libraries as the user `me`. They do not read the settings file of `oarlock`.
const EXPORT_SETTINGS: &str = "export OARLOCK_ENDPOINTS=https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379 \
    OARLOCK_CACERT=$PLAN/ca.crt OARLOCK_CERT=$PLAN/user-me.crt OARLOCK_CERT_KEY=$PLAN/user-me.key";

/// Pages whose curl commands are written for `make cluster`, and that say in one sentence what to change for TLS.
const WITH_PLAIN_CURL: [&str; 3] = ["docs/guides/http.md", "docs/languages.md", "docs/protocol.md"];

/// Shell function that makes the changes of that sentence.
const CURL_WITH_TLS: &str = r#"curl() {
    command curl --cacert prod/ca.crt --cert prod/user-me.crt --key prod/user-me.key \
        "${@/#http:\/\/127.0.0.1:2379/https://10.0.0.1:2379}"
}"#;

/// Starts the shell for a page, with its cluster. Returns `None`, and skips the page, if this machine does not meet a
/// requirement.
fn start_shell(page: &Page, scratch: &Path) -> Option<PageRunner> {
    if !ON_OPEN_CLUSTER.contains(&page.path.as_str()) {
        let mut installation = Installation::start_cluster(scratch)?;
        installation.succeeds(&format!("cd {:?} && ln -s \"$PLAN\" prod", root()));
        let installer = IN_NEW_PROJECT.iter().find(|(path, _)| *path == page.path);
        let runs_example = page.blocks.iter().any(|block| block.text.contains("cargo run --example"));
        if installer.is_some() || runs_example || page.blocks.iter().any(is_program_body) {
            installation.succeeds(EXPORT_SETTINGS);
        }
        if WITH_PLAIN_CURL.contains(&page.path.as_str()) {
            installation.succeeds(CURL_WITH_TLS);
        }
        if let Some((_, tool)) = installer {
            installation.succeeds("ln -s \"$PWD\" ~/oarlock && mkdir ~/project && cd ~/project");
            if !installation.runner.provide(tool) {
                return None;
            }
        }
        installation.runner.typed = 0;
        return Some(installation.runner);
    }
    // Some commands are bulk work, such as a runbook that rewinds four databases.
    let mut reader = match PageRunner::new(&root(), scratch, 3 * PATIENCE) {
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

/// Puts each borrowed file in front of the blocks of the page that needs it.
fn add_borrowed_files(pages: &mut [Page]) {
    for (borrower, name, source) in BORROWED_FILES {
        let source = pages.iter().find(|page| page.path == source).expect("the page exists");
        let file = source.blocks.iter().find(|block| block.file_name() == Some(name));
        let file = file.expect("the page prints the file").clone();
        let borrower = pages.iter_mut().find(|page| page.path == borrower).expect("the page exists");
        borrower.blocks.insert(0, file);
    }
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
#[ignore = "needs user namespaces"]
fn what_the_pages_say_to_type_works() {
    let mut pages = pages(&root());
    add_borrowed_files(&mut pages);
    // The modules `installation` and `from_etcd` follow these pages.
    pages.retain(|page| ![INSTALL_PAGE, RECOVERY_PAGE, MIGRATION_PAGE].contains(&page.path.as_str()));
    let game_day = std::fs::read_to_string(root().join(GAME_DAY_PAGE)).expect("it is in the tree");
    pages.push(Page::parse(GAME_DAY_PAGE, &game_day));
    let wanted = std::env::var("OARLOCK_PAGES").unwrap_or_default();
    let has_commands = |page: &&Page| page.blocks.iter().any(|block| block.is("sh") && !block.is_exempt());
    let is_wanted = |page: &&Page| wanted.split(',').any(|text| page.path.contains(text));
    let queue = Mutex::new(pages.iter().filter(is_wanted).filter(has_commands));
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
#[ignore = "needs user namespaces"]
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
    assert_failures(&reader, &expected);
    assert_eq!(reader.exempt, ["guides/wrong.md:35: sh no-test"]);
    assert!(!root().join("made.toml").exists() && !root().join("report").exists());
}

/// Page with a mistake of each kind that a block of Go or Python can have. No block needs a server.
const WRONG_PROGRAMS: &str = "\
```go
fmt.Println(\"one\") // prints: one
return errors.New(\"two\")
```

```python
print(\"one\")  # prints: two
```

```python endless
client.never()  # prints: never
```
";

#[test]
#[ignore = "needs user namespaces"]
fn mistakes_in_go_and_python_are_found() {
    let scratch = scratch();
    let mut reader = match PageRunner::new(&root(), scratch.path(), PATIENCE) {
        Ok(reader) => reader,
        Err(lacking) => return oarlock_skip::skip("namespaces", lacking),
    };
    if !reader.provide("go") {
        return;
    }
    reader.run(&Page::parse("wrong.md", WRONG_PROGRAMS));
    reader.run(&Page::parse("typo.md", "```go\nclient.Never()\n```\n"));
    assert_failures(
        &reader,
        &[
            ("wrong.md:2: ended with 1", "two"),
            ("wrong.md:7: not printed", "$ two\n  | one\n"),
            ("wrong.md:11: ended with 1", "File \"wrong.md\", line 11"),
            ("typo.md: does not compile", "typo.md:2: client.Never undefined"),
        ],
    );
}

/// Checks how each failure begins, and a part of it.
fn assert_failures(reader: &PageRunner, expected: &[(&str, &str)]) {
    assert_eq!(reader.failures.len(), expected.len(), "{}", reader.failures.join("\n"));
    for (failure, (begin, part)) in reader.failures.iter().zip(expected) {
        assert!(failure.starts_with(begin) && failure.contains(part), "not {begin}, {part}:\n{failure}");
    }
}
