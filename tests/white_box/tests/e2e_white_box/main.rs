//! End-to-end tests that link the code of the server or of the command line. Tests that only start programs are in
//! `tests/tests`, so that they need not be compiled again after each change.

use oarlock_types::{ReleaseLevel, limits};

mod help;
mod mentions;
mod names;
mod out_of_service;
mod peers;
mod rebuild;

const _: () = {
    assert!(oarlock_tests::DIGEST_EVERY == limits::DIGEST_EVERY, "correct it in tests/src/lib.rs");
    assert!(oarlock_tests::LEVEL == ReleaseLevel::KNOWN.get() as u64, "correct it in tests/src/lib.rs");
    assert!(
        oarlock_tests::PREVIOUS_LEVEL == ReleaseLevel::PREVIOUS.get() as u64,
        "correct it in tests/src/lib.rs"
    );
};
