//! The priority of threads whose work can wait.

/// Gives a thread a third of the usual share of a busy core. With less, its work could pile up for long.
const NICENESS: i32 = 5;

/// Lets other threads go before this one, and before those that it starts, when all cores are busy. Only Linux has a
/// priority for each thread.
pub fn lower() {
    if cfg!(target_os = "linux") {
        // At the usual priority, the work is still done.
        let _ = rustix::process::nice(NICENESS);
    }
}
