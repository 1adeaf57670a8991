//! Checks that no piece of a member's work takes far more instructions than when `instructions.txt` was
//! written, and that large values are copied no more often.
//!
//! The number of instructions does not depend on the machine's speed and load. After a change that is worth its cost,
//! or that saves much, update the numbers with `UPDATE_GOLDENFILES=1 cargo test --release -p oarlock-micro --test instructions -- --ignored`, and read
//! the difference.

mod counted;

use oarlock_micro::{ALL, LARGE_PUT, LARGE_VALUE_BYTES};
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Limit for the instructions of a piece of work, in percent of the baseline. Some of the difference comes from other
/// compilers and processors.
const PERCENT_MAX: u64 = 150;
/// Percentage below which the baseline must be updated, because it would not show an increase any more.
const PERCENT_MIN: u64 = 67;
/// Number of times that a single member copies a large value, from its request to the state in memory.
const COPIES: u64 = 6;

#[test]
#[ignore = "needs an optimized build"]
fn nothing_takes_much_more_than_it_took() {
    let taken = ALL.map(|(name, _)| (name, counted::instructions(name, None)));
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        let lines = taken.map(|(name, number)| format!("{name:<50}{number:>10}\n"));
        std::fs::write(baseline(), lines.concat()).expect("the baseline can be written");
        return;
    }
    let before = std::fs::read_to_string(baseline()).expect("the baseline is beside this file");
    let (table, faults) = compare(&before, &taken);
    // Written directly, because the test harness shows the output of failed tests only, and slow growth deserves
    // attention, too.
    write!(std::io::stderr(), "{table}").expect("standard error is open");
    assert!(
        faults.is_empty(),
        "{faults:#?}\nFind out why. If it is worth it, renew the baseline: see this file"
    );
}

#[test]
#[ignore = "needs an optimized build"]
fn a_large_value_is_copied_as_often_as_before() {
    const RUNS: u64 = 20;
    // The difference leaves out the start of the program.
    let bytes = copied_bytes(2 * RUNS) - copied_bytes(RUNS);
    let copies = bytes as f64 / RUNS as f64 / LARGE_VALUE_BYTES as f64;
    assert_eq!(copies.round() as u64, COPIES, "{copies:.2} copies; if they are fewer, lower the constant");
}

/// Returns the bytes that pass through `memcpy` and its relatives in a program that does this number of large puts.
fn copied_bytes(runs: u64) -> u64 {
    let output = Command::new("valgrind")
        .args(["--tool=dhat", "--mode=copy", "--dhat-out-file=/dev/null"])
        .args([env!("CARGO_BIN_EXE_oarlock-micro"), LARGE_PUT.0, &runs.to_string()])
        .output()
        .expect("valgrind can be started; deploy/setup.sh --tests installs it");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");

    // `==42== Total:     1,234 bytes in 56 blocks`
    let total = said.split_once("Total:").and_then(|(_, rest)| rest.split_whitespace().next());
    total.and_then(|total| total.replace(',', "").parse().ok()).unwrap_or_else(|| panic!("{said}"))
}

fn baseline() -> PathBuf {
    // Read at run time and not at compile time, because several checkouts may share compiled programs.
    let package = std::env::var("CARGO_MANIFEST_DIR").expect("cargo says where the package is");
    Path::new(&package).join("tests/instructions.txt")
}

/// Returns a table of the numbers beside the baseline, and a list of errors.
fn compare(before: &str, taken: &[(&str, u64)]) -> (String, Vec<String>) {
    let (mut table, mut faults) = (String::new(), Vec::new());
    for (name, now) in taken {
        let line = before.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        let Some(before) = line else {
            faults.push(format!("{name}: not in the baseline"));
            continue;
        };
        let percent = 100 * now / before;
        let hint = if percent < PERCENT_MIN { " (renew the baseline)" } else { "" };
        writeln!(table, "{name:<50}{now:>10} instructions, {percent:>3} %{hint}").expect("a string takes it");
        if percent > PERCENT_MAX {
            faults.push(format!("{name}: {now} instructions instead of {before}"));
        }
    }
    (table, faults)
}

#[test]
fn twice_as_much_is_noticed() {
    let baseline = "put twice    7\nput       1000\n";
    let faults = |now| compare(baseline, &[("put", now)]).1.len();
    assert_eq!([1, 1000, 1500, 1600, 2000].map(faults), [0, 0, 0, 1, 1]);
    assert!(compare(baseline, &[("put", 500)]).0.contains("50 % (renew the baseline)"));
    assert_eq!(compare(baseline, &[("get", 1)]).1, ["get: not in the baseline"]);
}
