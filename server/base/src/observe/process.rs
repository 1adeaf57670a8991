//! Resource usage of the process, from the kernel's statistics.

use std::fs;

/// Resource usage of this process.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessUsage {
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// Processor time used so far, in seconds.
    pub cpu_seconds: f64,
    /// Number of open file descriptors.
    pub open_files: u64,
    /// Maximum number of open file descriptors.
    pub open_files_max: u64,
    /// Number of threads.
    pub threads: u64,
}

impl ProcessUsage {
    /// Reads the current usage from `/proc`. All values are zero on systems without it.
    pub fn now() -> Self {
        Self {
            resident_bytes: resident_bytes(),
            cpu_seconds: cpu_seconds().unwrap_or_default(),
            open_files: open_files(),
            open_files_max: open_files_max().unwrap_or_default(),
            threads: status_number("Threads:"),
        }
    }
}

/// Returns the resident memory of this process in bytes; zero on systems without `/proc`. Takes the same short time
/// however many connections are open.
pub fn resident_bytes() -> u64 {
    status_number("VmRSS:") * 1024
}

/// Reads a field of the process's status from the kernel; zero if there is none.
fn status_number(field: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with(field));
    line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).unwrap_or_default()
}

/// Returns the number of open file descriptors. Since Linux 6.2, that is the size of their folder. Older kernels must list
/// them all, which takes about 20 ms for 20,000.
fn open_files() -> u64 {
    const FOLDER: &str = "/proc/self/fd";
    match fs::metadata(FOLDER).map_or(0, |folder| folder.len()) {
        0 => fs::read_dir(FOLDER).map_or(0, |entries| entries.count() as u64),
        count => count,
    }
}

/// Returns the maximum number of open file descriptors.
fn open_files_max() -> Option<u64> {
    let limits = fs::read_to_string("/proc/self/limits").ok()?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    match line.split_whitespace().next()? {
        "unlimited" => Some(u64::MAX),
        soft => soft.parse().ok(),
    }
}

fn cpu_seconds() -> Option<f64> {
    /// Unit of processor times in `/proc`, on every Linux since 2.6.
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The program's name comes first and may contain spaces and parentheses, so the fields are counted from the last
    // parenthesis.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let user: f64 = fields.get(11)?.parse().ok()?;
    let system: f64 = fields.get(12)?.parse().ok()?;
    Some((user + system) / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_process_uses_something() {
        let usage = ProcessUsage::now();
        assert!(
            usage.resident_bytes > 0
                && usage.open_files > 0
                && usage.open_files_max > usage.open_files
                && usage.threads > 0
        );
    }
}
