//! Finds the memory that a member may use: in its settings, in its control groups, or in the machine.

use nix::sys::resource::{Resource, getrlimit};
use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Largest limit, which also stands for a system that reports none.
pub(super) const LIMIT_MAX: u64 = 1 << 40;
/// The system's limit divided by the largest change that does not count. A virtual machine's memory varies a little.
const CHANGE_DIVISOR: u64 = 10;
const FLAG: &str = "--memory-limit-bytes";

/// A limit on the member's memory, with its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    /// The limit itself.
    pub bytes: u64,
    /// The flag, file or resource limit that has the number.
    pub source: String,
    /// The system's limit at the same time, even if the flag replaces it.
    system_bytes: u64,
}

impl MemoryLimit {
    /// Returns the limit of the flag if there is one, and otherwise the system's.
    pub(super) fn find(flag_bytes: Option<u64>) -> Self {
        Self::of_system().replaced_by(flag_bytes)
    }

    /// Reads the system's limit again, and returns it if the member should be restarted to plan with it. Blocks.
    pub fn changed_bytes(&self) -> Option<u64> {
        self.change_to(Self::of_system().bytes)
    }

    /// Returns the system's limit if the flag claims clearly more.
    pub(super) fn exceeded_bytes(&self) -> Option<u64> {
        (self.bytes > self.system_bytes + self.system_bytes / CHANGE_DIVISOR).then_some(self.system_bytes)
    }

    fn change_to(&self, system_bytes: u64) -> Option<u64> {
        let has_changed = system_bytes.abs_diff(self.system_bytes) > self.system_bytes / CHANGE_DIVISOR;
        let flag_still_fits = self.source == FLAG && self.bytes <= system_bytes;
        (has_changed && !flag_still_fits).then_some(system_bytes)
    }

    fn new(bytes: u64, source: String) -> Self {
        let bytes = bytes.min(LIMIT_MAX);
        Self { bytes, source, system_bytes: bytes }
    }

    fn replaced_by(self, flag_bytes: Option<u64>) -> Self {
        match flag_bytes {
            Some(bytes) => Self { system_bytes: self.system_bytes, ..Self::new(bytes, FLAG.to_owned()) },
            None => self,
        }
    }

    /// Returns the smallest of the limits in the system's files, the physical memory, and `RLIMIT_DATA`.
    fn of_system() -> Self {
        // A service may have no /proc/meminfo, as with systemd's `ProcSubset=pid`.
        let physical = nix::sys::sysinfo::sysinfo().ok().map(|system| system.ram_total());
        let data = getrlimit(Resource::RLIMIT_DATA).ok().map(|(soft, _)| soft);
        let limits = [
            smallest_in_files(Path::new("/")),
            physical.map(|bytes| Self::new(bytes, "the machine's memory".to_owned())),
            data.map(|bytes| Self::new(bytes, "RLIMIT_DATA".to_owned())),
        ];
        let smallest = limits.into_iter().flatten().min_by_key(|limit| limit.bytes);
        smallest.unwrap_or_else(|| Self::new(LIMIT_MAX, "the default".to_owned()))
    }
}

/// Returns the smallest of `MemTotal` and the limits of this process's control groups. Of equal limits, the first counts.
fn smallest_in_files(root: &Path) -> Option<MemoryLimit> {
    // In LXC, only this file shows the limit of an outer group.
    let mut limits = vec![read_field(&root.join("proc/meminfo"), "MemTotal")];

    let groups = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mount = root.join("sys/fs/cgroup");
    for line in groups.lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))
        else {
            continue;
        };
        // A container may see its own group as the root, so not all of these folders exist.
        let ancestors = Path::new(group.trim_start_matches('/')).ancestors();
        if controllers.is_empty() {
            for folder in ancestors.map(|group| mount.join(group)) {
                limits.extend(["memory.max", "memory.high"].map(|name| read_number(&folder.join(name))));
            }
        } else if controllers.split(',').any(|name| name == "memory") {
            let folders: Vec<PathBuf> = ancestors.map(|group| mount.join("memory").join(group)).collect();
            limits.extend(folders.iter().map(|folder| read_number(&folder.join("memory.limit_in_bytes"))));
            // This field also covers the groups that the container cannot see.
            let inherited =
                |folder: &PathBuf| read_field(&folder.join("memory.stat"), "hierarchical_memory_limit");
            limits.push(folders.iter().find_map(inherited));
        }
    }
    limits.into_iter().flatten().min_by_key(|limit| limit.bytes)
}

/// Reads a file that has only a number of bytes.
fn read_number(file: &Path) -> Option<MemoryLimit> {
    let bytes = read_to_string(file).ok()?.trim().parse().ok()?;
    Some(MemoryLimit::new(bytes, file.display().to_string()))
}

/// Reads a line such as `name 1024` or `name: 1 kB`.
fn read_field(file: &Path, name: &str) -> Option<MemoryLimit> {
    let text = read_to_string(file).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix([':', ' ']))?.trim();
    let (number, unit_bytes) = value.strip_suffix(" kB").map_or((value, 1), |number| (number, 1024));
    let bytes = number.parse::<u64>().ok()?.saturating_mul(unit_bytes);
    Some(MemoryLimit::new(bytes, format!("{name} in {}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limit on a machine with 8 KiB of memory, in which the process has these groups.
    fn limit_with(groups: &str, files: &[(&str, &str)]) -> (u64, String) {
        let root = tempfile::tempdir().expect("a folder");
        let machine =
            [("proc/meminfo", "MemTotal:       8 kB\nMemFree: 1 kB\n"), ("proc/self/cgroup", groups)];
        for (file, text) in machine.iter().chain(files) {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().expect("below the root")).expect("created");
            std::fs::write(file, text).expect("written");
        }
        let limit = smallest_in_files(root.path()).expect("MemTotal is there");
        (limit.bytes, limit.source.replace(root.path().to_str().expect("a plain path"), ""))
    }

    #[test]
    fn the_smallest_limit_of_all_enclosing_groups_counts() {
        let files = [
            ("sys/fs/cgroup/pods/one/memory.max", "max\n"),
            ("sys/fs/cgroup/pods/memory.max", "900\n"),
            ("sys/fs/cgroup/service/memory.high", "700\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "500\n"),
        ];
        for (groups, bytes, source) in [
            ("0::/pods/one\n", 900, "/sys/fs/cgroup/pods/memory.max"),
            ("0::/service\n", 700, "/sys/fs/cgroup/service/memory.high"),
            (
                "5:cpu:/\n4:memory:/only/on/the:host\n0::/\n",
                500,
                "/sys/fs/cgroup/memory/memory.limit_in_bytes",
            ),
            ("0::/\nnonsense", 8192, "MemTotal in /proc/meminfo"),
        ] {
            assert_eq!(limit_with(groups, &files), (bytes, source.to_owned()), "{groups}");
        }
    }

    #[test]
    fn the_limit_of_an_invisible_parent_counts() {
        let statistics = "cache 1\nhierarchical_memory_limit 600\nhierarchical_memsw_limit 2\n";
        let files = [
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("sys/fs/cgroup/memory/memory.stat", statistics),
        ];
        let source = "hierarchical_memory_limit in /sys/fs/cgroup/memory/memory.stat";
        assert_eq!(limit_with("4:memory:/ecs/task/container\n", &files), (600, source.to_owned()));
    }

    #[test]
    fn a_flag_far_above_the_limit_of_the_system_is_noticed() {
        for (flag_bytes, exceeded) in [(None, None), (Some(1_100), None), (Some(1_101), Some(1_000))] {
            let limit = MemoryLimit::new(1_000, "a file".to_owned()).replaced_by(flag_bytes);
            assert_eq!(limit.exceeded_bytes(), exceeded);
        }
    }

    #[test]
    fn a_change_counts_unless_it_is_small_or_the_flag_still_fits() {
        for (flag_bytes, system_bytes, counts) in [
            (None, 900, false),
            (None, 899, true),
            (None, 1_101, true),
            (Some(500), 500, false),
            (Some(500), 2_000, false),
            (Some(500), 499, true),
            (Some(2_000), 1_000, false),
        ] {
            let limit = MemoryLimit::new(1_000, "a file".to_owned()).replaced_by(flag_bytes);
            assert_eq!(limit.change_to(system_bytes), counts.then_some(system_bytes), "{limit:?}");
        }
    }
}
