//! Fuzz target for HPACK header blocks.

#![no_main]

use oarlock_doors::port::h2::fuzzing::{check_hpack, hpack_seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(hpack_seeds()), |input: &[u8]| check_hpack(input));
