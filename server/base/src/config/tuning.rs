//! Timing, resource limits, threads and logging of a member. Each setting says what goes wrong when it is too low or
//! too high.

use super::{ConfigError, MemoryPlan, Settings};
use oarlock_types::limits::{PROPOSAL_BYTES_MAX, TXN_OPS_MAX};

/// Intervals of heartbeats and elections. They must be the same on all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Milliseconds between two heartbeats of a leader; also the length of a tick. Too low: useless work. Too high:
    /// lost members are detected late.
    pub heartbeat_ms: u64,
    /// Milliseconds without a leader after which a member stands for election. Too low: needless elections under load.
    /// Too high: no writes for that long after a leader has crashed.
    pub election_ms: u64,
}

impl Timing {
    pub(super) fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        let heartbeat_ms = settings.heartbeat_interval.unwrap_or(100);
        let election_ms = settings.election_timeout.unwrap_or(1000);
        if !(10..=10_000).contains(&heartbeat_ms) {
            return Err(ConfigError::bad(
                "heartbeat-interval",
                format!("is {heartbeat_ms} ms; it must be between 10 and 10000"),
            ));
        }
        if election_ms < 5 * heartbeat_ms {
            return Err(ConfigError::bad(
                "election-timeout",
                format!("is {election_ms} ms, less than five times --heartbeat-interval ({heartbeat_ms} ms)"),
            ));
        }
        if election_ms > 50_000 {
            return Err(ConfigError::bad(
                "election-timeout",
                format!("is {election_ms} ms; at most 50000 is allowed"),
            ));
        }
        Ok(Self { heartbeat_ms, election_ms })
    }

    /// Returns the election timeout in ticks, rounded up.
    pub fn election_ticks(&self) -> usize {
        // `from_settings` limits the result to between 5 and 5000.
        self.election_ms.div_ceil(self.heartbeat_ms) as usize
    }
}

/// Default for the free space that is reserved on a large disk, in bytes.
const RESERVE_MAX: u64 = 256 << 20;
/// Size of the log that a large disk keeps for members that are behind, in bytes.
const CATCH_UP_MAX: u64 = 256 << 20;
/// Default size of a log file on a large disk, in bytes.
const SEGMENT_MAX: u64 = 16 << 20;

/// Limits on memory, disk space, requests and connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceLimits {
    /// Number of log entries that are kept for members that are behind. Too low: these members need a snapshot instead
    /// of a short replay. Too high: disk space.
    pub catch_up_entries: u64,
    /// Bytes per second at which a snapshot is sent to a member; 0 for no limit. Too low: the member never catches up.
    /// Too high: requests get too little of the disk and network.
    pub snapshot_bytes_per_second: u64,
    /// Log size in bytes up to which entries are kept for members at other sites. `None`: depends on the disk's size.
    pub site_log_bytes: Option<u64>,
    /// Free disk space in bytes below which only requests that free space are accepted. `None`: depends on the disk's
    /// size.
    pub reserve_disk_bytes: Option<u64>,
    /// Maximum size of a request in bytes. Values above the log's own limit have no effect.
    pub request_bytes: usize,
    /// Maximum number of operations in one branch of an etcd transaction, and of its comparisons. The state machine has
    /// a further limit, the same on all members, on the sum of them.
    pub txn_ops: usize,
    /// Requests per second of each tenant; 0 for no limit. Too low: requests are refused while the member idles.
    pub request_rate: u32,
    /// Maximum number of streams in one client connection.
    pub streams: u32,
    /// Maximum number of client connections. Further connections wait to be accepted.
    pub connections: usize,
    /// Size of the cache for data on disk, in bytes.
    pub cache_bytes: usize,
    /// Size of the recent changes that are kept in memory before they are written to disk, in bytes. Too low: more is
    /// written than needed. Too high: memory, and a longer replay after a crash.
    pub overlay_bytes: usize,
    /// Total size of changes that watchers have not read yet, in bytes. Above it, each watcher gets only a little at a
    /// time. Too low: watchers fall behind after a short pause. Too high: memory for watchers that do not read.
    pub watch_buffer_bytes: usize,
    /// Size of a log file in bytes; old entries are removed in whole files. Too low: many files. Too high: a long log
    /// on disk. `None`: depends on the disk's size.
    pub log_segment_bytes: Option<u64>,
}

impl ResourceLimits {
    pub(super) fn from_settings(
        settings: &Settings,
        memory: &MemoryPlan,
        remarks: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let within = |setting, value: u64, low: u64, high: u64| {
            if (low..=high).contains(&value) {
                return Ok(value);
            }
            Err(ConfigError::bad(setting, format!("is {value}; it must be between {low} and {high}")))
        };
        let mut request = settings.max_request_bytes.unwrap_or(1536 * 1024);
        if request > PROPOSAL_BYTES_MAX as u64 {
            remarks.push(format!(
                "--max-request-bytes is {request}, and larger requests than {PROPOSAL_BYTES_MAX} bytes are refused \
                 all the same"
            ));
            request = PROPOSAL_BYTES_MAX as u64;
        }
        // The receiver would take a slower transfer for a dead one.
        let rate = match settings.snapshot_rate_limit.unwrap_or(100 << 20) {
            0 => 0,
            rate => within("snapshot-rate-limit", rate, 64 << 10, 1 << 40)?,
        };
        let txn_ops = settings.max_txn_ops.unwrap_or(128);
        let rate_limit = settings.request_rate_limit.unwrap_or(0);
        let streams = settings.max_concurrent_streams.unwrap_or(65_536);
        let connections = settings.max_connections.unwrap_or(50_000);
        let cache = settings.cache_bytes.unwrap_or(memory.cache_bytes as u64);
        let overlay = settings.overlay_bytes.unwrap_or(memory.overlay_bytes as u64);
        let watches = settings.watch_buffer_bytes.unwrap_or(64 << 20);
        let segment = settings.log_segment_bytes;
        let segment =
            segment.map(|bytes| within("log-segment-bytes", bytes, 1 << 20, 1 << 30)).transpose()?;
        Ok(Self {
            catch_up_entries: within(
                "snapshot-count",
                settings.snapshot_count.unwrap_or(100_000),
                10,
                1 << 40,
            )?,
            snapshot_bytes_per_second: rate,
            site_log_bytes: settings.site_log_bytes,
            reserve_disk_bytes: settings.reserve_disk_bytes,
            request_bytes: within("max-request-bytes", request, 1024, PROPOSAL_BYTES_MAX as u64)? as usize,
            txn_ops: within("max-txn-ops", txn_ops, 1, TXN_OPS_MAX as u64)? as usize,
            request_rate: within("request-rate-limit", rate_limit.into(), 0, 1_000_000)? as u32,
            streams: within("max-concurrent-streams", streams.into(), 1, u32::MAX.into())? as u32,
            connections: within("max-connections", connections, 1, 1 << 20)? as usize,
            cache_bytes: within("cache-bytes", cache, 1 << 20, 1 << 40)? as usize,
            overlay_bytes: within("overlay-bytes", overlay, 1 << 20, 1 << 34)? as usize,
            watch_buffer_bytes: within("watch-buffer-bytes", watches, 1 << 20, 1 << 40)? as usize,
            log_segment_bytes: segment,
        })
    }

    /// Returns the free space in bytes that is reserved on a disk of this size. A merge of RocksDB tables needs as much
    /// space again as they have until it is done, so a small disk is filled only by half: if a merge finds no space,
    /// RocksDB begins no other one until there is far more, and deletions free nothing.
    pub fn reserve_on(&self, disk_bytes: u64) -> u64 {
        self.reserve_disk_bytes.unwrap_or_else(|| (disk_bytes / 2).min(RESERVE_MAX))
    }

    /// Returns the free space in bytes below which a member warns. The threshold is lower on a small disk, so that an
    /// almost empty one causes no warning.
    pub fn warn_below_on(&self, disk_bytes: u64) -> u64 {
        let reserve = self.reserve_on(disk_bytes);
        reserve.saturating_mul(4).min(reserve.saturating_add(disk_bytes / 8))
    }

    /// Returns the size in bytes of recent changes that are kept in memory, for a disk of this size. Writing them needs
    /// that much space at once.
    pub fn overlay_on(&self, disk_bytes: u64) -> usize {
        let fits = usize::try_from(disk_bytes / 64).unwrap_or(usize::MAX);
        self.overlay_bytes.min(fits.max(1 << 20))
    }

    /// Returns the size in bytes of the log that is kept for members that are behind, on a disk of this size.
    pub fn catch_up_bytes_on(disk_bytes: u64) -> u64 {
        (disk_bytes / 16).min(CATCH_UP_MAX)
    }

    /// Returns the log size in bytes up to which entries are kept for other sites, on a disk of this size.
    pub fn site_log_bytes_on(&self, disk_bytes: u64) -> u64 {
        self.site_log_bytes.unwrap_or((disk_bytes / 4).min(4 << 30))
    }

    /// Returns the size of a log file in bytes, on a disk of this size.
    pub fn segment_on(&self, disk_bytes: u64) -> u64 {
        self.log_segment_bytes.unwrap_or_else(|| Self::usual_segment_on(disk_bytes))
    }

    /// Returns the default size of a log file in bytes, on a disk of this size. A new member already needs three such
    /// files.
    pub fn usual_segment_on(disk_bytes: u64) -> u64 {
        let fits = (disk_bytes / 32) >> 20 << 20;
        fits.clamp(1 << 20, SEGMENT_MAX)
    }
}

/// Distribution of a member's work over threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThreadLayout {
    /// A single thread for all work.
    Compact,
    /// Several threads for connections, and one for the node.
    Spread,
}

impl ThreadLayout {
    pub(super) fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        match settings.runtime.as_deref().unwrap_or("auto") {
            "compact" => Ok(Self::Compact),
            "spread" => Ok(Self::Spread),
            "auto" => {
                // With up to two cores, switching between threads costs more than they gain.
                let cores = std::thread::available_parallelism().map_or(1, usize::from);
                Ok(if cores <= 2 { Self::Compact } else { Self::Spread })
            }
            other => {
                Err(ConfigError::bad("runtime", format!("is {other:?}; it must be compact, spread or auto")))
            }
        }
    }
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people.
    Text,
    /// JSON, with an object on each line.
    Json,
}

/// Level and format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Logging {
    /// Least severe level that is logged.
    pub level: slog::Level,
    /// Format of log lines.
    pub format: LogFormat,
}

impl Logging {
    pub(super) fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        let level = match settings.log_level.as_deref().unwrap_or("info") {
            "debug" => slog::Level::Debug,
            "info" => slog::Level::Info,
            "warn" | "warning" => slog::Level::Warning,
            "error" | "panic" | "fatal" => slog::Level::Error,
            other => {
                let what = format!("is {other:?}; it must be debug, info, warn or error");
                return Err(ConfigError::bad("log-level", what));
            }
        };
        let format = match settings.log_format.as_deref().unwrap_or("text") {
            "text" | "console" => LogFormat::Text,
            "json" => LogFormat::Json,
            other => {
                return Err(ConfigError::bad("log-format", format!("is {other:?}; it must be text or json")));
            }
        };
        Ok(Self { level, format })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_free_fits_the_disk() {
        let read = |settings: &Settings| {
            ResourceLimits::from_settings(settings, &MemoryPlan::of(1 << 30), &mut Vec::new()).expect("good")
        };
        let bounds = read(&Settings::default());
        let of = |disk: u64| (bounds.reserve_on(disk) >> 20, bounds.segment_on(disk) >> 20);
        assert_eq!(of(200 << 20), (100, 6));
        assert_eq!(of(1 << 40), (256, 16));
        assert_eq!(of(u64::MAX), (256, 16), "a disk that does not say");
        assert_eq!(of(1 << 20), (0, 1));
        let rest = |disk: u64| (bounds.overlay_on(disk) >> 20, ResourceLimits::catch_up_bytes_on(disk) >> 20);
        assert_eq!((rest(200 << 20), rest(u64::MAX)), ((3, 12), (16, 256)));
        let warns = |disk: u64| bounds.warn_below_on(disk) >> 20;
        assert_eq!((warns(200 << 20), warns(1 << 40), warns(u64::MAX)), (125, 1024, 1024));
        let bounds = read(&Settings {
            reserve_disk_bytes: Some(7),
            log_segment_bytes: Some(8 << 20),
            ..Settings::default()
        });
        assert_eq!((bounds.reserve_on(1 << 40), bounds.segment_on(1 << 20)), (7, 8 << 20));
    }
}
