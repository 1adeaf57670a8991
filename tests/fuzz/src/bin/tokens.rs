//! Fuzz target for login tokens and join tokens.

#![no_main]

use oarlock_base::config::fuzzing as join;
use oarlock_doors::auth::fuzzing as login;

libfuzzer_sys::fuzz_target!(
    init: oarlock_fuzz::write_seeds([login::seeds(), join::seeds()].concat()),
    |input: &[u8]| {
        login::check(input);
        join::check(input);
    }
);
