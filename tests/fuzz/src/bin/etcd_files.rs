//! Fuzz target for etcd's databases and write-ahead logs.

#![no_main]

use oarlock_etcd_files::fuzzing::{check, seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(seeds()), |input: &[u8]| check(input));
