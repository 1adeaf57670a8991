//! Checks rules that the compiler cannot check: layers, determinism, timeouts of tests, lengths of files, unfinished code, and links.
//!
//! A rule is a function that returns the violations in a [`Tree`]. To add one, write the function, and list it below with
//! files that violate it.

// A rule that is not listed does not compile.
#![deny(dead_code)]

mod layers;
mod links;
mod style;
mod timeouts;
mod tree;

use std::path::Path;
use std::sync::LazyLock;
use tree::Tree;

static CHECKOUT: LazyLock<Tree> = LazyLock::new(|| {
    // Read at run time, because several checkouts may share compiled tests.
    let package = std::env::var("CARGO_MANIFEST_DIR").expect("cargo says where the package is");
    let tree = Tree::read(&Path::new(&package).join(".."));
    assert!(tree.sources().count() > 50 && tree.pages().count() > 20, "the checkout was not found");
    tree
});

/// Makes two tests for each rule: the checkout obeys it, and each example violates it. An example is a list of files, and
/// a text that the violation must contain.
macro_rules! rules {
    ($($module:ident::$rule:ident { $($files:expr => $expected:expr,)+ })+) => {$(
        mod $rule {
            use super::*;

            #[test]
            fn holds() {
                let violations = $module::$rule(&CHECKOUT);
                assert!(violations.is_empty(), "violations:\n  {}", violations.join("\n  "));
            }

            #[test]
            fn can_fail() {$(
                let files: &[(&str, &str)] = &$files;
                let violations = $module::$rule(&Tree::from_files(files));
                let is_found = violations.iter().any(|violation| violation.contains($expected));
                assert!(is_found, "{files:?} must give {:?}, but gives {violations:?}", $expected);
            )+}
        }
    )+};
}

const DRIVER: &str = "server/node/src/core/driver/a.rs";
const APPLIER: &str = "server/node/src/core/applier/a.rs";
const CONSENSUS: &str = "server/node/src/core/consensus/a.rs";
const STORAGE: &str = "server/node/src/storage/a.rs";
const STATE: &str = "server/state/src/kv/a.rs";
const E2E: &str = "tests/tests/e2e_cli/a.rs";

// `concat!` keeps this file from violating the rules itself.
rules! {
    style::every_file_says_what_it_is {
        [(DRIVER, "use std::mem;")] => DRIVER,
    }
    style::nothing_is_left_unfinished {
        [(DRIVER, concat!("// TO", "DO"))] => "a.rs:1",
        [("tests/tests/a.rs", concat!("\nunimplemented", "!()"))] => "a.rs:2",
    }
    style::files_are_short {
        [(STORAGE, &"\n".repeat(501))] => "501 lines",
        [(STORAGE, &format!("#[cfg(test)]\nmod tests;{}", "\n".repeat(500)))] => "501 lines",
    }
    style::every_queue_is_bounded {
        [(STORAGE, "#[cfg(test)]\nmod tests;\nmpsc::unbounded_channel()")] => "a.rs:3",
        [(STORAGE, "mpsc::channel()")] => "a.rs:1",
        [("server/src/contests.rs", "mpsc::channel::<u8>()")] => "contests.rs:1",
    }
    style::log_fields_have_no_reserved_names {
        [(DRIVER, r#"info!(logger, "it rose"; "level" => 5);"#)] => "a.rs:1",
    }
    style::no_program_contains_the_path_of_its_checkout {
        [("tests/tests/a.rs", concat!("env", "!(\"CARGO_MANIFEST_DIR\")"))] => "a.rs",
    }
    style::everything_is_built_in_one_selection {
        [("Makefile", "cargo build --workspace\ncargo run -p oarlock-cli")] => "-p oarlock-cli",
        [("Makefile", "all:")] => "builds nothing",
    }
    style::modules_with_files_of_their_own_are_one_folder {
        [("cli/src/a.rs", ""), ("cli/src/a/b.rs", "")] => "cli/src/a.rs",
    }
    layers::checked_folders_exist {
        [("server/node/src/core/driver/tests.rs", "")] => "server/node/src/core/driver/",
    }
    layers::layers_know_only_what_lies_below {
        [(STORAGE, "#[cfg(test)]\nmod tests;\nuse crate::core::driver::RaftDriver;")] => "a.rs:3",
        [(DRIVER, "use crate::shell::mailbox::Mailbox;")] => "a.rs:1",
        [(STORAGE, "use oarlock_types::{\n    Key,\n    Command,\n};")] => "oarlock_types::Command",
        [(STATE, "tokio::spawn(work);")] => "tokio",
        [(STATE, "use crate::{entry, machine::Machine};")] => "crate::machine",
    }
    layers::simulated_code_is_deterministic {
        [(DRIVER, "let now = Instant::now();")] => "clocks",
        [("server/node/src/core/watch/hub.rs", "let now = Instant::now();")] => "clocks",
        [("server/node/src/core/watch/lookup_map.rs", "let now = Instant::now();")] => "clocks",
        [("server/node/src/new_module.rs", "let now = SystemTime::now();")] => "clocks",
        [(APPLIER, "use oarlock_base::wall_clock;")] => "clocks",
        [(CONSENSUS, "rand::random()")] => "randomness",
        [(APPLIER, "use std::collections::{BTreeSet, HashMap};")] => "randomness",
        [(DRIVER, "use std::{mem, thread};")] => "threads",
        [(APPLIER, "std::fs::read(path)")] => "disks",
        [(CONSENSUS, "use std::net::{IpAddr, UdpSocket};")] => "sockets",
    }
    layers::apply_does_not_know_placement {
        [(STATE, "use crate::pool::placement;")] => "a.rs:1",
    }
    layers::only_consensus_and_storage_name_the_raft_crate {
        [(DRIVER, "use raft::RawNode;")] => "a.rs:1",
        [(DRIVER, "let role = raft::StateRole::Leader;")] => "a.rs:1",
        [(APPLIER, "fn apply(entry: eraftpb::Entry) {}")] => "a.rs:1",
    }
    timeouts::tests_have_no_private_timeouts {
        [(E2E, "const PATIENCE: Duration = Duration::from_secs(30);")] => "a.rs:1",
        [(E2E, "tokio::time::timeout(\n    Duration::from_secs(5),\n    reply,\n)")] => "a.rs:1",
        [(E2E, "let reply = timeout(PATIENCE / 10, reply).await;")] => "a.rs:1",
        [(E2E, "let deadline = Instant::now() + LIMIT;")] => "a.rs:1",
        [(E2E, "assert!(begun.elapsed().as_secs() < 2);")] => "a.rs:1",
        [(E2E, "child.wait_timeout(SECOND);")] => "a.rs:1",
        [(DRIVER, "#[cfg(test)]\nmod tests {\n    assert!(begun.elapsed() <= SECOND);\n}")] => "a.rs:3",
        [(E2E, "#[ignore = \"needs a quiet machine\"]\nfn a() {\n}\nreplies.recv_timeout(SECOND);")] => "a.rs:4",
        [(E2E, "// Not a timeout: it must elapse.\ntimeout(SECOND, a);\ntimeout(SECOND, b);")] => "a.rs:3",
    }
    links::links_between_pages_lead_somewhere {
        [("a.md", "[b](b.md)")] => "no such file",
        [("a.md", "[a](../a.md)")] => "no such file",
        [("guide/a.md", "[b](../b.md#two)"), ("b.md", "# One")] => "no such heading",
        [("a.md", "# One\n[a](#two)")] => "no such heading",
    }
    links::files_that_texts_name_exist {
        [("a.md", "See `server/src/gone.rs`.")] => "gone.rs",
        [(DRIVER, concat!("// See docs", "/gone.md."))] => "gone.md",
    }
    links::tests_that_pages_name_exist {
        [("a.md", "`e2e_cli lock::`"), ("tests/tests/e2e_cli/locks.rs", "")] => "e2e_cli lock::",
    }
}
