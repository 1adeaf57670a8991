//! The thread that the core shares with the connections to other members, if clients have threads of their own.
//!
//! A write needs several messages between members. If their sockets were on another thread, each message would wake
//! that thread on both sides.

use super::{MemberStartError, spawn_thread};
use oarlock_base::tasks::Tasks;
use std::thread::JoinHandle;
use tokio::runtime::Builder;

/// Starts the thread, which runs until `tasks` have ended, and adds it to `threads`. Returns a clone of `tasks` that
/// spawns on it.
///
/// # Errors
/// The system cannot start a thread, or has no file descriptors left.
pub(super) fn start(tasks: &Tasks, threads: &mut Vec<JoinHandle<()>>) -> Result<Tasks, MemberStartError> {
    let (to_caller, started) = crossbeam::channel::bounded(1);
    let all_tasks = tasks.clone();
    // The runtime is created on its thread, because it must not be dropped within another one.
    let thread =
        spawn_thread("oarlock-core", move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                drop(to_caller.send(Ok(runtime.handle().clone())));
                runtime.block_on(async {
                    all_tasks.stopping().await;
                    all_tasks.stopped().await;
                });
            }
            Err(error) => drop(to_caller.send(Err(error))),
        })?;

    let runtime = started.recv().expect("the thread answers before it ends");
    let runtime =
        runtime.map_err(|source| MemberStartError::System { what: "cannot start a runtime", source })?;
    threads.push(thread);
    Ok(tasks.on(runtime))
}
