//! Fuzz target for the requests of ZooKeeper's clients.

#![no_main]

use oarlock_zookeeper::fuzzing::{check, seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(seeds()), |input: &[u8]| check(input));
