//! `oarlockd`: the server of an Oarlock cluster.
//!
//! Exit status: 0 after an orderly stop or a successful `--check`, 1 when it could not start, 2 for wrong settings, 3
//! when the member was removed from the cluster, 4 when its data must not be used any more. It aborts when it can no
//! longer keep its promises; the last line of the log says why.

use oarlock_base::config::{Config, ConfigError};
use oarlock_base::fatal;
use oarlock_base::observe::log;
use oarlock_node::shell::lifecycle::MemberStartError;
use oarlock_node::shell::runtime::ExitReason;
use oarlock_node::storage::data_dir::DataDir;
use oarlock_server::{check, serve};
use slog::{Logger, error, info, warn};
use std::io::Write;
use std::process::ExitCode;

/// jemalloc: measured to be faster than the system's allocator for the server's many small, short-lived allocations on
/// several threads. It also returns freed memory to the system.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Options of jemalloc: freed memory is returned to the system after a second, and all threads share one arena. With
/// them, three members need an eighth less memory and the same processor time.
///
/// The last option lets even one page be cut from a free extent of 64 MiB. By default, jemalloc takes new pages from the
/// system instead of cutting up an extent that is over 64 times as large as the request.
#[cfg(feature = "jemalloc")]
#[allow(unsafe_code, reason = "jemalloc looks for this name, and nothing else has it")]
#[unsafe(export_name = "_rjem_malloc_conf")]
pub static ALLOCATOR_OPTIONS: &[u8; 75] =
    b"dirty_decay_ms:1000,muzzy_decay_ms:0,narenas:1,lg_extent_max_active_fit:14\0";

/// Lets jemalloc keep a large free extent for a second, like any other freed memory. The values of a long list merge into
/// such an extent when they are freed. By default, one of 8 MiB goes back to the system at once, and the next list pays a
/// page fault for each value. Single allocations of 8 MiB or more have their own arena, which still keeps nothing.
#[cfg(feature = "jemalloc")]
#[allow(unsafe_code, reason = "jemalloc creates its first arena before it applies the option of this name")]
fn keep_large_free_extents(memory_limit_bytes: usize) {
    use std::ptr::null_mut;

    // The memory comes from the quarter of the limit that stays free for the allocator.
    let mut threshold_bytes: usize = (memory_limit_bytes / 16).clamp(8 << 20, 64 << 20);
    let name = c"arena.0.oversize_threshold";
    // SAFETY: the setting is a `size_t`, and jemalloc reads the name and the value only during the call.
    unsafe {
        let value = (&raw mut threshold_bytes).cast();
        tikv_jemalloc_sys::mallctl(name.as_ptr(), null_mut(), null_mut(), value, size_of::<usize>());
    }
}

/// Makes the system's allocator, which RocksDB uses, return large blocks at once. Otherwise it keeps megabytes for
/// each thread, which no limit counts. It may keep 4 MiB in all, so that the buffers of each new table need no new pages.
#[cfg(all(feature = "jemalloc", target_env = "gnu"))]
#[allow(unsafe_code, reason = "glibc has no other way to set these from within the program")]
fn limit_system_allocator() {
    use nix::libc::{M_ARENA_MAX, M_MMAP_THRESHOLD, M_TRIM_THRESHOLD, mallopt};
    // SAFETY: the calls take only numbers, and no other thread uses this allocator yet.
    unsafe {
        mallopt(M_ARENA_MAX, 1);
        mallopt(M_MMAP_THRESHOLD, 256 << 10);
        mallopt(M_TRIM_THRESHOLD, 4 << 20);
    }
}

fn main() -> ExitCode {
    #[cfg(all(feature = "jemalloc", target_env = "gnu"))]
    limit_system_allocator();

    let config = match Config::load(std::env::args_os(), DataDir::has_member) {
        Ok(config) => config,
        Err(ConfigError::CommandLine(error)) => error.exit(),
        Err(error) => return wrong_settings(error.to_string()),
    };
    #[cfg(feature = "jemalloc")]
    keep_large_free_extents(config.memory.limit_bytes);

    let (logger, lines) = log::start(config.logging);
    fatal::abort_on_panic(logger.clone(), lines.clone());
    let code =
        if config.only_check { check::run(&config, &logger).map(|()| 0) } else { Ok(run(&config, &logger)) };
    drop(logger);
    lines.flush();
    code.map_or_else(wrong_settings, ExitCode::from)
}

fn wrong_settings(message: String) -> ExitCode {
    // `eprintln` would panic if standard error is closed.
    let _ = writeln!(std::io::stderr(), "oarlockd: {message}");
    ExitCode::from(2)
}

fn run(config: &Config, logger: &Logger) -> u8 {
    if cfg!(debug_assertions) {
        warn!(logger, "this build is not optimized, and several times slower than a release");
    }
    loop {
        match serve::run(config, logger) {
            // The next start replaces this member's state, which differs from that of the others, by another member's.
            Ok(ExitReason::Diverged) => warn!(logger, "starting again with another state"),
            Ok(ExitReason::SiteOrder) => warn!(logger, "starting again to carry out an order for this site"),
            Ok(ExitReason::Halted) => warn!(logger, "starting again to get past the entry"),
            Ok(ending) => {
                info!(logger, "ended"; "because" => format!("{ending:?}"));
                return match ending {
                    ExitReason::Removed => 3,
                    ExitReason::Untrusted => 4,
                    _ => 0,
                };
            }
            Err(error) => {
                error!(logger, "cannot start"; "error" => %error);
                return if matches!(error, MemberStartError::Stopped { .. }) { 4 } else { 1 };
            }
        }
    }
}
