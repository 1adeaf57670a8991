//! Complete logs, for tests which check that a member has not logged something.

use nix::sys::signal::Signal;
use oarlock_test_cluster::{MemberProcess, eventually, send_signal};

/// Ends a member, and returns its log with all lines from before the call. Unlike [`MemberProcess::stop`], this does not
/// wait until a leader has found a successor, which the last member of a cluster never does.
pub async fn final_log(member: &mut MemberProcess) -> String {
    if let Some(pid) = member.pid()
        && !member.has_exited()
    {
        send_signal(pid, Signal::SIGTERM);
        let is_written = async || member.has_exited() || member.log_since_start().contains("asked to stop");
        eventually("the member logs its stop", is_written).await;
    }
    member.kill();
    member.log()
}
