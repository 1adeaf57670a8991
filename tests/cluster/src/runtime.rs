//! Chooses the arrangement of threads (`--runtime`) for the members of a test.
//!
//! By default, a member chooses by the number of cores, so one machine would only ever test one arrangement.

use std::env;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::sync::LazyLock;
use std::time::UNIX_EPOCH;

/// `TEST_SEED`, or else a new seed, which is printed.
static SEED: LazyLock<String> = LazyLock::new(|| {
    env::var("TEST_SEED").unwrap_or_else(|_| {
        let seed = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().to_string();
        // Written directly, because the test harness would show it only with the first test.
        let line = format!("members get their --runtime by seed {seed}; TEST_SEED={seed} repeats that\n");
        std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
        seed
    })
});

/// Returns the arrangement for the running test: `TEST_RUNTIME`, or else one that the seed and the test's name decide.
pub fn runtime_of_test() -> String {
    env::var("TEST_RUNTIME").unwrap_or_else(|_| {
        let thread = std::thread::current();
        choose(&SEED, thread.name().unwrap_or_default()).to_owned()
    })
}

fn choose(seed: &str, test: &str) -> &'static str {
    let mut hasher = DefaultHasher::new();
    (seed, test).hash(&mut hasher);
    if hasher.finish().is_multiple_of(2) { "compact" } else { "spread" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_run_and_each_test_gets_both_arrangements() {
        let numbers = || (0..200).map(|number| number.to_string());
        let in_one_run = numbers().filter(|test| choose("7", test) == "spread").count();
        let of_one_test = numbers().filter(|seed| choose(seed, "kv::put") == "spread").count();
        assert!((70..130).contains(&in_one_run), "{in_one_run}");
        assert!((70..130).contains(&of_one_test), "{of_one_test}");
    }
}
