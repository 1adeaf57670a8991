//! Threads that convert large requests from JSON, and large replies to it.
//!
//! A conversion takes milliseconds. On the threads that serve sockets, hundreds of them would delay keep-alives by seconds.

use oarlock_base::thread_priority;
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// Runtime of which only the pool of threads is used. That takes at most half of the cores, and has no idle threads for long.
static POOL: LazyLock<Runtime> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Builder::new_current_thread()
        .max_blocking_threads(cores.div_ceil(2))
        .thread_name("oarlock-json")
        .on_thread_start(thread_priority::lower)
        .build()
        .expect("a runtime without drivers needs nothing of the system")
});

/// Does work when its turn comes. If the future is dropped before that, the work is not done.
pub(super) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    AbortOnDropHandle::new(POOL.spawn_blocking(work)).await.expect("a conversion does not panic")
}
