//! Assertions that only tests and the simulator enable.
//!
//! All members apply the same entries. An assertion that fails while an entry is applied would stop all of them, and
//! again after each restart. Such code states its invariants with [`test_assert!`](crate::test_assert).
//!
//! The switch is set at run time. `debug_assert!` would be off in the optimized simulator, and on in an unoptimized
//! server. A cargo feature would reach every server that is built together with the simulator.

use std::cell::Cell;

thread_local! {
    static ENABLED: Cell<bool> = const { Cell::new(cfg!(test)) };
}

/// Enables the assertions in this thread. Programs for users must never call this.
pub fn enable() {
    ENABLED.set(true);
}

/// Returns true if the assertions are checked in this thread. They are not while a bug is planted: the bug must reach
/// the simulator's checks, to prove that those find it.
#[inline]
pub fn are_enabled() -> bool {
    ENABLED.get() && !crate::planted_bugs::is_any_planted()
}

/// Like `assert!`, but evaluated only where [test assertions](crate::test_assertions) are enabled. The condition must
/// have no side effects.
#[macro_export]
macro_rules! test_assert {
    ($($arguments:tt)+) => {
        if $crate::test_assertions::are_enabled() {
            assert!($($arguments)+);
        }
    };
}
