//! Fuzz target for the normal form of JSON.

#![no_main]

use oarlock_replicated::fuzzing::{check, seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(seeds()), |input: &[u8]| check(input));
