//! Division of the member's memory limit into parts.

use super::memory_limit::{LIMIT_MAX, MemoryLimit};
use super::{ConfigError, Settings};

const MIB: usize = 1 << 20;
/// Smallest limit that is divided. A member with less memory still starts, and plans as if it had this much.
const LIMIT_MIN: usize = 192 * MIB;
/// Memory of the program itself.
const PROGRAM_BYTES: usize = 24 * MIB;
/// Number of overlays in memory while the disk is slow.
const OVERLAYS: usize = 3;
/// Number of queues that a flood of writes fills at the same time.
const QUEUES: usize = 4;

/// Division of the memory limit, in bytes. A quarter stays free for the allocator and the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPlan {
    /// The limit itself.
    pub limit_bytes: usize,
    /// Default size of the cache for data on disk.
    pub cache_bytes: usize,
    /// Default size of the recent changes.
    pub overlay_bytes: usize,
    /// Memory for applying one entry.
    pub applying_bytes: usize,
    /// Size of each queue of requests, entries or messages.
    pub queue_bytes: usize,
    /// Number of requests in each queue.
    pub queue_requests: usize,
    /// Memory for clients; see [`Ledger`](crate::ledger::Ledger).
    pub ledger_bytes: usize,
}

impl MemoryPlan {
    pub(super) fn from_settings(
        settings: &Settings,
        limit: &MemoryLimit,
        remarks: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        if let Some(system_bytes) = limit.exceeded_bytes() {
            remarks.push(format!(
                "--memory-limit-bytes is above the system's limit of {} MiB, so clients can exhaust that; lower or remove it",
                system_bytes as usize / MIB
            ));
        }

        let limit = limit.bytes as usize;
        if settings.memory_limit_bytes.is_some() && limit < MIB {
            return Err(ConfigError::bad(
                "memory-limit-bytes",
                format!("is {limit} bytes; add a unit, as in 512MiB"),
            ));
        }
        if limit < LIMIT_MIN {
            remarks.push(format!(
                "this member has {} MiB of memory, which its clients can exhaust; give it at least 256 MiB",
                limit / MIB
            ));
        }

        let mut plan = Self::of(limit.max(LIMIT_MIN));
        // Larger caches than planned take their memory from the clients, who keep at least half of theirs.
        let excess = |given: Option<u64>, planned| {
            (given.unwrap_or(0).min(LIMIT_MAX) as usize).saturating_sub(planned)
        };
        let taken = excess(settings.cache_bytes, plan.cache_bytes)
            + OVERLAYS * excess(settings.overlay_bytes, plan.overlay_bytes);
        if taken > plan.ledger_bytes / 2 {
            remarks.push(format!(
                "--cache-bytes and --overlay-bytes are too large for {} MiB of memory; lower them, or add memory",
                limit / MIB
            ));
        }
        plan.ledger_bytes -= taken.min(plan.ledger_bytes / 2);
        Ok(plan)
    }

    pub(super) fn of(limit_bytes: usize) -> Self {
        let cache_bytes = (limit_bytes / 16).min(64 * MIB);
        let overlay_bytes = (limit_bytes / 32).min(16 * MIB);
        let applying_bytes = limit_bytes / 4 - 32 * MIB;
        let queue_bytes = (limit_bytes / 32).min(64 * MIB);
        let fixed =
            PROGRAM_BYTES + cache_bytes + OVERLAYS * overlay_bytes + applying_bytes + QUEUES * queue_bytes;
        Self {
            limit_bytes,
            cache_bytes,
            overlay_bytes,
            applying_bytes,
            queue_bytes,
            queue_requests: (limit_bytes / 32 / 1024).min(100_000),
            ledger_bytes: limit_bytes / 4 * 3 - fixed,
        }
    }

    /// Returns the limit on the cached registry. It comes from the free quarter, because most registries are tiny.
    pub fn registry_bytes(&self) -> usize {
        self.limit_bytes / 16
    }

    /// Returns the limit on the cached lists of children of znodes. It comes from the free quarter, too.
    pub fn children_cache_bytes(&self) -> usize {
        (self.limit_bytes / 128).min(16 * MIB)
    }

    /// Makes the queues large enough for the largest request that the settings allow.
    pub(super) fn fit_request(&mut self, request_bytes: usize) {
        self.queue_bytes = self.queue_bytes.max(2 * request_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_memory_never_leaves_clients_less() {
        let plans = (LIMIT_MIN / MIB..8192).map(|mib| MemoryPlan::of(mib * MIB));
        assert!(plans.is_sorted_by_key(|plan| plan.ledger_bytes));
        assert_eq!(MemoryPlan::of(256 * MIB).ledger_bytes, 64 * MIB);
    }

    #[test]
    fn large_caches_and_small_limits_prevent_no_start() {
        let settings = Settings {
            memory_limit_bytes: Some(64 << 20),
            cache_bytes: Some(1 << 30),
            ..Settings::default()
        };
        let mut remarks = Vec::new();
        let limit = MemoryLimit::find(settings.memory_limit_bytes);
        let plan = MemoryPlan::from_settings(&settings, &limit, &mut remarks).expect("it starts");
        assert_eq!(plan.ledger_bytes, MemoryPlan::of(LIMIT_MIN).ledger_bytes / 2);
        assert_eq!(remarks.len(), 2, "{remarks:?}");
    }
}
