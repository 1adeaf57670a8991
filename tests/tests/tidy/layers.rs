//! Rules for what each part of the server may use.

use crate::tree::Tree;

/// Folders of `server/node` from top to bottom, as `docs/internals/architecture.md` shows them. Each may use only lower ones. For
/// the server's crates, the compiler checks this.
const NODE: [&[&str]; 10] = [
    &["recovery/archive"],
    &["recovery/restore"],
    &["shell/lifecycle", "shell/runtime"],
    &["shell/handle"],
    &["shell/mailbox", "shell/audit", "shell/peer"],
    &["core/applier", "core/driver"],
    &["core/watch", "core/session"],
    &["core/request", "core/sites"],
    &["core/consensus"],
    &["storage"],
];

/// Words that a part of the source must not contain.
const LAYERS: [(&str, &[&str]); 22] = [
    ("server/types/src/", &["tokio", "slog", "Instant::now", "SystemTime", "HashMap"]),
    ("server/state/src/", &["oarlock_proto", "tokio", "slog", "Instant::now", "SystemTime", "HashMap"]),
    ("server/node/src/shell/", &["crate::recovery"]),
    ("server/node/src/shell/peer/", &["crate::core::applier", "crate::core::driver"]),
    ("server/node/src/core/", &["crate::recovery", "crate::shell"]),
    ("server/node/src/storage/", &["crate::recovery", "crate::shell", "crate::core"]),
    ("server/node/src/core/consensus/", &["tonic", "rocksdb"]),
    ("server/node/src/storage/", &["oarlock_types::Command", "tonic"]),
    ("server/node/src/core/session/", &["raft::", "tokio", "oarlock_proto"]),
    ("server/node/src/core/watch/", &["raft::", "tokio", "oarlock_proto"]),
    ("server/node/src/shell/peer/", &["oarlock_types::Command"]),
    ("server/node/src/core/driver/", &["oarlock_proto::v1", "oarlock_proto::etcd", "tonic"]),
    ("server/node/src/core/applier/", &["oarlock_proto", "tonic"]),
    ("server/node/src/shell/runtime/", &["oarlock_proto::v1", "oarlock_proto::etcd", "tonic"]),
    ("server/doors/src/", &["oarlock_node::core::consensus", "oarlock_node::storage"]),
    ("server/doors/src/ask/", &["oarlock_proto"]),
    ("server/doors/src/discovery/", &["crate::etcd", "crate::native", "crate::rest"]),
    ("server/doors/src/etcd/", &["crate::discovery", "crate::native", "crate::rest"]),
    ("server/doors/src/native/", &["crate::discovery", "crate::etcd", "crate::rest"]),
    ("server/doors/src/rest/", &["crate::discovery", "crate::etcd", "crate::native"]),
    ("server/doors/src/http_api/", &["crate::discovery", "crate::etcd", "crate::native", "crate::rest"]),
    ("server/doors/src/json/", &["crate::etcd", "crate::native", "oarlock_node", "oarlock_types"]),
];

/// Modules that the subjects of the state must not use.
const ABOVE_SUBJECTS: &[&str] = &["crate::machine", "crate::auth", "crate::session"];

/// Words that parts of `server/state` must not contain: the machine may use the subjects, the subjects may use the code
/// for single entries, and that code may use neither.
const STATE_LAYERS: [(&str, &[&str]); 10] = [
    ("server/state/src/auth/", &["crate::machine"]),
    ("server/state/src/session/", &["crate::machine"]),
    ("server/state/src/kv/", ABOVE_SUBJECTS),
    ("server/state/src/cluster/", ABOVE_SUBJECTS),
    ("server/state/src/tree/", ABOVE_SUBJECTS),
    ("server/state/src/lock/", ABOVE_SUBJECTS),
    ("server/state/src/pool/", ABOVE_SUBJECTS),
    ("server/state/src/history/", ABOVE_SUBJECTS),
    ("server/state/src/entry/", ABOVE_SUBJECTS),
    (
        "server/state/src/entry/",
        &["crate::history", "crate::kv", "crate::cluster", "crate::tree", "crate::lock", "crate::pool"],
    ),
];

/// Crates of the deterministic core. All their code is checked, also a new module, unless it is in [`SHELL`].
const CORE_CRATES: [&str; 3] = ["server/types/src/", "server/state/src/", "server/node/src/"];

/// The parts of `server/node/src` that may use clocks, randomness, threads, disks and sockets. Nothing in `core` may.
const SHELL: &[&str] = &[
    "recovery/",
    "shell/",
    "storage/checked_file.rs",
    "storage/data_dir.rs",
    "storage/dir_changes.rs",
    "storage/memory.rs",
    "storage/real_disk.rs",
    "storage/rocks/",
    "storage/snapshot/",
    "storage/table_damage.rs",
    // A flush waits in real time while the disk is full.
    "storage/state/mod.rs",
];

/// Files whose maps have a random hash function, but the order in which their entries were inserted.
const RANDOM_HASHES: [&str; 3] =
    ["storage/state/cache.rs", "storage/state/overlay.rs", "core/watch/lookup_map.rs"];

/// Import of a function that only computes, from a module with sockets.
const PURE_IMPORT: &str = "use oarlock_base::net::remote::network";

/// Sources of nondeterminism, and the words that reveal them. The standard hash tables have a random order.
const NONDETERMINISTIC: [(&str, &[&str]); 5] = [
    (
        "clocks",
        &["Instant", "SystemTime", "UNIX_EPOCH", "elapsed()", "wall_clock", "jiff::", "clock_gettime"],
    ),
    ("randomness", &["rand::", "rand_distr", "getrandom", "RandomState", "HashMap", "HashSet"]),
    ("threads", &["std::thread", "thread::", "tokio", "crossbeam", "oarlock_base::tasks"]),
    ("disks", &["std::fs", "fs::", "fs4::", "File::", "OpenOptions", "rocksdb", "tempfile"]),
    ("sockets", &["Tcp", "UdpSocket", "unix::net", "ToSocketAddrs", "socket2", "oarlock_base::net"]),
];

/// Returns each folder with the words that it must not contain.
fn forbidden_words() -> Vec<(String, Vec<String>)> {
    let mut rows: Vec<(String, Vec<String>)> = Vec::new();
    for (depth, folders) in NODE.iter().enumerate() {
        let above: Vec<String> = NODE[..depth]
            .iter()
            .copied()
            .flatten()
            .map(|folder| format!("crate::{}", folder.replace('/', "::")))
            .collect();
        rows.extend(folders.iter().map(|folder| (format!("server/node/src/{folder}/"), above.clone())));
    }
    let named = LAYERS.into_iter().chain(STATE_LAYERS);
    rows.extend(
        named.map(|(part, words)| (part.to_owned(), words.iter().map(ToString::to_string).collect())),
    );
    rows
}

/// After a folder is renamed, its rules must not pass for lack of files.
pub fn checked_folders_exist(tree: &Tree) -> Vec<String> {
    let shell = SHELL.iter().chain(&RANDOM_HASHES).map(|part| format!("server/node/src/{part}"));
    let folders = forbidden_words().into_iter().map(|(folder, _)| folder).chain(shell);
    let empty = folders.filter(|folder| tree.production(folder).next().is_none());
    empty.map(|folder| format!("there is no code in {folder}")).collect()
}

pub fn layers_know_only_what_lies_below(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (folder, words) in forbidden_words() {
        let is_forbidden = |line: &str| {
            let has_path = line.starts_with("use ") || line.contains("::");
            has_path && words.iter().any(|word| holds(line, word))
        };
        found.extend(tree.production(&folder).flat_map(|source| source.search(is_forbidden)));
    }
    found
}

/// A seed repeats a run of the simulator only if this code gets time, chance and all I/O from its caller.
pub fn simulated_code_is_deterministic(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    let is_shell = |path: &str| SHELL.iter().any(|part| path.starts_with(&format!("server/node/src/{part}")));
    let sources = CORE_CRATES.iter().flat_map(|folder| tree.production(folder));
    for source in sources.filter(|source| !is_shell(source.path)) {
        for (kind, words) in NONDETERMINISTIC {
            if kind == "randomness" && RANDOM_HASHES.iter().any(|file| source.path.ends_with(file)) {
                continue;
            }
            let lines =
                source.search(|line| line != PURE_IMPORT && words.iter().any(|word| holds(line, word)));
            found.extend(lines.iter().map(|line| format!("{line} (uses {kind})")));
        }
    }
    found
}

/// The placement of shards may change with any version, but `apply` must have the same result on all members.
pub fn apply_does_not_know_placement(tree: &Tree) -> Vec<String> {
    let is_exempt = |path: &str| {
        path == "server/state/src/pool/mod.rs" || path.starts_with("server/state/src/pool/placement")
    };
    let sources = tree.production("server/state/src/").filter(|source| !is_exempt(source.path));
    sources.flat_map(|source| source.search(|line| line.contains("placement"))).collect()
}

pub fn only_consensus_and_storage_name_the_raft_crate(tree: &Tree) -> Vec<String> {
    let allowed = [
        "server/node/src/core/consensus/",
        "server/node/src/storage/",
        "server/node/src/recovery/restore/",
        "tests/",
        "jepsen/",
        "bench/",
    ];
    let names_raft = |line: &str| line.contains("eraftpb::") || holds(line, "raft::");
    let sources =
        tree.production("").filter(|source| !allowed.iter().any(|part| source.path.starts_with(part)));
    sources.flat_map(|source| source.search(names_raft)).collect()
}

/// Returns whether a line contains these words, but not as the end of a longer word: `draft::` does not contain
/// `raft::`.
fn holds(line: &str, words: &str) -> bool {
    let is_whole = |(at, _): (usize, &str)| !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_');
    line.match_indices(words).any(is_whole)
}

#[test]
fn words_are_found_whole() {
    assert!(holds("use raft::Config;", "raft::") && holds("a(raft::x)", "raft::"));
    assert!(!holds("use crate::draft::Draft;", "raft::"));
}
