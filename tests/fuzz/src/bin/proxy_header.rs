//! Fuzz target for the header of the PROXY protocol.

#![no_main]

use oarlock_base::net::fuzzing::{check, seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(seeds()), |input: &[u8]| check(input));
