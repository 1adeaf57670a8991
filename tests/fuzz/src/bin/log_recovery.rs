//! Fuzz target for the recovery of the Raft log.

#![no_main]

use oarlock_node::storage::log::fuzzing::{check, seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(seeds()), |input: &[u8]| check(input));
