//! Compiles the examples of earlier releases with the current client library. `e2e_manual/examples.rs` runs the current
//! examples.

use crate::releases;
use std::fs;

// These files are never edited, so lints and formatting do not apply.
#[allow(warnings, clippy::all, clippy::too_many_lines, reason = "kept as they were")]
#[rustfmt::skip]
#[path = "../../../kept/55f00a4/examples"]
mod at_55f00a4 {
    mod balanced;
    mod fenced_writer;
    mod fleet;
    mod hello;
    mod primary;
    mod session;
    mod txn;
    mod watch;
}

#[allow(warnings, clippy::all, clippy::too_many_lines, reason = "kept as they were")]
#[rustfmt::skip]
#[path = "../../../kept/0.2.0/examples"]
mod at_0_2_0 {
    mod balanced;
    mod fenced_writer;
    mod fleet;
    mod hello;
    mod primary;
    mod session;
    mod shop;
    mod transfer;
    mod txn;
    mod watch;
}

#[allow(warnings, clippy::all, clippy::too_many_lines, reason = "kept as they were")]
#[rustfmt::skip]
#[path = "../../../kept/0.3.0/examples"]
mod at_0_3_0 {
    mod balanced;
    mod fenced_writer;
    mod fleet;
    mod hello;
    mod primary;
    mod session;
    mod shop;
    mod till;
    mod transfer;
    mod txn;
    mod watch;
}

#[allow(warnings, clippy::all, clippy::too_many_lines, reason = "kept as they were")]
#[rustfmt::skip]
#[path = "../../../kept/0.4.0/examples"]
mod at_0_4_0 {
    mod balanced;
    mod fenced_writer;
    mod fleet;
    mod hello;
    mod primary;
    mod session;
    mod shop;
    mod till;
    mod transfer;
    mod txn;
    mod watch;
}

#[allow(warnings, clippy::all, clippy::too_many_lines, reason = "kept as they were")]
#[rustfmt::skip]
#[path = "../../../kept/fa60c494/examples"]
mod at_fa60c494 {
    mod balanced;
    mod fenced_writer;
    mod fleet;
    mod hello;
    mod primary;
    mod session;
    mod shop;
    mod till;
    mod transfer;
    mod txn;
    mod watch;
}

#[allow(warnings, clippy::all, clippy::too_many_lines, reason = "kept as they were")]
#[rustfmt::skip]
#[path = "../../../kept/0.5.0/examples"]
mod at_0_5_0 {
    mod balanced;
    mod fenced_writer;
    mod fleet;
    mod hello;
    mod primary;
    mod session;
    mod shop;
    mod till;
    mod transfer;
    mod txn;
    mod watch;
}

#[test]
fn every_kept_example_is_compiled() {
    let here = include_str!("examples.rs");
    let mut missing = Vec::new();
    for release in releases() {
        let name = release.file_name().expect("a folder has a name").to_string_lossy().into_owned();
        let part = here.split_once(&format!("/{name}/examples\"]")).map_or("", |(_, after)| after);
        let part = part.split_once("\n}").map_or("", |(modules, _)| modules);
        for file in fs::read_dir(release.join("examples")).into_iter().flatten().flatten() {
            let path = file.path();
            let module = path.file_stem().expect("a file has a name").to_string_lossy().into_owned();
            if !part.contains(&format!("    mod {module};")) {
                missing.push(path);
            }
        }
    }
    assert!(missing.is_empty(), "name them in examples.rs: {missing:?}");
}
