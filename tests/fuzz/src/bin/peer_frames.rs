//! Fuzz target for frames and Raft messages of other members.

#![no_main]

use oarlock_node::shell::peer::fuzzing::{check, seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(seeds()), |input: &[u8]| check(input));
