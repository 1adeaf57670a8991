//! Fuzz target for streams of requests in JSON.

#![no_main]

use oarlock_doors::json::fuzzing::{check, seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(seeds()), |input: &[u8]| check(input));
