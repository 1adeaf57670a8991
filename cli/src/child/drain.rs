//! Lets a command finish its work after a request to stop.
//!
//! The exit code of a command that has got a signal proves nothing: many programs exit with 0 although their work is not
//! finished. So the command gets no signal during the drain, and its exit code counts only if others have sent none.

use super::{CommandEnd, RunningCommand, session_lost, supervise_until, tree};
use crate::error::CommandError;
use crate::stop::StopSignal;
use oarlock_client::Session;
use std::time::Duration;
use tokio::time::timeout;

/// Time in which a signal that has reached the command reaches [`StopSignal`], too.
const SIGNAL_DELAY_MAX: Duration = Duration::from_secs(1);

/// Like [`supervise`](super::supervise), but stops the command only `drain` after the first signal, or at the second.
///
/// # Errors
/// The state of the process cannot be read.
pub async fn supervise_with_drain(
    mut running: RunningCommand,
    session: &Session,
    stop: &StopSignal,
    drain: Duration,
) -> Result<CommandEnd, CommandError> {
    let drained = async {
        stop.requested().await;
        // Without `/proc`, a command that Ctrl-C has interrupted would look finished.
        if !drain.is_zero() && tree::shows_signals() {
            eprintln!("waiting up to {drain:?} for the command to finish");
            let _ = timeout(drain, stop.requested_twice()).await;
        }
    };
    let ended = supervise_until(&mut running, session, stop, session_lost(session), drained).await?;

    let may_be_signalled = running.report.is_some_and(|report| report.may_be_signalled);
    if let CommandEnd::Done(code) | CommandEnd::CutOff(code) = ended
        && may_be_signalled
        && timeout(SIGNAL_DELAY_MAX, stop.requested()).await.is_ok()
    {
        return Ok(CommandEnd::Interrupted(code));
    }
    Ok(ended)
}
