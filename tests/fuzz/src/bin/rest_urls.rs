//! Fuzz target for the URLs of the REST API.

#![no_main]

use oarlock_doors::rest::fuzzing::{check, seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(seeds()), |input: &[u8]| check(input));
