//! Ends a wrapper by SIGINT after Ctrl-C, once it has released what it held.
//!
//! A shell that has got SIGINT stops its script only if the program that it waits for dies of that signal, too. After an
//! exit code, even 130, a loop would go on with its next round.

use nix::sys::signal::{SigHandler, Signal, raise, signal};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// The `si_code` of a signal that a terminal has sent, on Linux.
const SENT_BY_KERNEL: libc::c_int = 0x80;

static HAS_SIGINT: AtomicBool = AtomicBool::new(false);
/// True if the calling script has got SIGINT, too.
static IS_SHARED: AtomicBool = AtomicBool::new(false);
static HAS_STARTED_COMMAND: AtomicBool = AtomicBool::new(false);

/// Records SIGINT and its origin from now on.
#[expect(unsafe_code, reason = "tokio does not tell the sender of a signal")]
pub fn record() -> std::io::Result<()> {
    let note = |info: &libc::siginfo_t| {
        HAS_SIGINT.store(true, SeqCst);
        IS_SHARED.fetch_or(info.si_code == SENT_BY_KERNEL, SeqCst);
    };
    // SAFETY: the handler only stores to atomic variables.
    unsafe { signal_hook_registry::register_sigaction(libc::SIGINT, note) }.map(drop)
}

/// Notes that a command has started.
pub fn note_command() {
    HAS_STARTED_COMMAND.store(true, SeqCst);
}

/// Notes that the command's whole process group has got SIGINT.
pub fn note_sigint_for_group() {
    IS_SHARED.store(true, SeqCst);
}

/// Returns whether this program must end by SIGINT.
pub fn is_due(has_failed: bool) -> bool {
    // SIGINT for the wrapper alone leaves the command's exit code. Without a command, Ctrl-C is the normal end of a hold.
    HAS_SIGINT.load(SeqCst)
        && if HAS_STARTED_COMMAND.load(SeqCst) { IS_SHARED.load(SeqCst) } else { has_failed }
}

/// Ends this process by SIGINT. Returns only in the first process of a container, which cannot die of its own signals.
#[expect(unsafe_code, reason = "the standard library cannot set the action of a signal")]
pub fn end_by_sigint() {
    // SAFETY: the default action runs no code of this program.
    let _ = unsafe { signal(Signal::SIGINT, SigHandler::SigDfl) };
    let _ = raise(Signal::SIGINT);
}
