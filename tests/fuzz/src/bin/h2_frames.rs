//! Fuzz target for HTTP/2 frames of a client.

#![no_main]

use oarlock_doors::port::h2::fuzzing::{check_frames, frames_seeds};

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(frames_seeds()), |input: &[u8]| check_frames(input));
