//! Tests `oarlock zookeeper import` and `verify` with files that ZooKeeper has written; see `files/README.md`.

mod compressed;
mod round_trip;
mod settings;
mod undo;

use super::{PERSISTENT, address, connect, start};
use oarlock_test_cluster::{Certificates, Cluster, Oarlock, free_ports, root};
use serde_json::Value;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use zookeeper_client::{Acls, CreateMode, Error};

const VERSIONS: [&str; 3] = ["3.4.14", "3.6.4", "3.9.5"];
const SERVERS: [&str; 3] = ["zk1", "zk2", "zk3"];
const LOCAL: i32 = 1;
const USAGE: i32 = 2;
const CONDITION: i32 = 4;
/// The digest of the login `super:test`.
const SUPER_DIGEST: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// An unpacked copy of an ensemble's files.
struct EnsembleCopy(TempDir);

impl EnsembleCopy {
    fn of(version: &str) -> Self {
        let copy = Self(tempfile::tempdir().expect("there is space"));
        let files = root().join("tests/tests/e2e_cluster/zookeeper/files");
        copy.shell(&format!("tar -xzf '{}/{version}.tar.gz' --no-same-owner && mkdir out", files.display()));
        copy
    }

    /// Keeps only the files of the server that the import chooses, as `zk`.
    fn of_newest_server(version: &str) -> Self {
        let copy = Self::of(version);
        let newest = copy.import(&SERVERS, &[]);
        fs::rename(newest["server"].as_str().expect("it is named"), copy.path("zk")).expect("it is ours");
        copy
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn shell(&self, script: &str) {
        let status = Command::new("sh").args(["-ec", script]).current_dir(self.0.path()).status();
        assert!(status.expect("there is a shell").success(), "{script}");
    }

    /// The snapshots or logs of the server `zk`, oldest first.
    fn files(&self, kind: &str) -> Vec<PathBuf> {
        let directory = if kind == "log" { "zk/logs/version-2" } else { "zk/data/version-2" };
        let entries = fs::read_dir(self.path(directory)).expect("it exists").flatten();
        let mut files = Vec::from_iter(
            entries.map(|entry| entry.path()).filter(|file| file.file_stem() == Some(kind.as_ref())),
        );
        files.sort_by_key(|file| zxid_in_name(file));
        files
    }

    fn newest(&self, kind: &str) -> PathBuf {
        self.files(kind).pop().expect("there is one")
    }

    /// The newest log that has transactions.
    fn last_log(&self) -> PathBuf {
        let has_records = |log: &PathBuf| !transactions(&fs::read(log).expect("it exists")).is_empty();
        self.files("log").into_iter().rfind(has_records).expect("there is one")
    }

    /// Imports into `moved.oar`, and returns the report.
    fn import(&self, servers: &[&str], flags: &[&str]) -> Value {
        let to = self.path("moved.oar");
        let _ = fs::remove_file(&to);
        let directories = Vec::from_iter(servers.iter().map(|server| self.path(server)));
        let mut arguments = vec!["zookeeper", "import", "--to", &to];
        arguments.extend(directories.iter().map(String::as_str).chain(flags.iter().copied()));
        Oarlock::new(&[]).json(&arguments)
    }

    /// Checks that the import of `zk` fails, says why, names the file, and leaves nothing.
    #[track_caller]
    fn assert_refused(&self, reason: &str, file: &Path) {
        let arguments = ["zookeeper", "import", &self.path("zk"), "--to", &self.path("out/moved.oar")];
        let errors = Oarlock::new(&[]).fails(LOCAL, &arguments);
        let last = errors.lines().last().unwrap_or_default();
        assert!(last.contains(reason) && last.contains(&format!("{}:", file.display())), "{errors}");
        assert_eq!(fs::read_dir(self.path("out")).expect("it exists").count(), 0);
    }

    /// Starts a member with the imported snapshot.
    async fn restore(&self) -> Cluster {
        self.restore_with(&[]).await
    }

    async fn restore_with(&self, flags: &[String]) -> Cluster {
        self.shell(&format!(
            "echo '{SUPER_DIGEST}' >digest; printf 'test\\r\\n' >password; chmod 600 digest"
        ));
        let mut cluster = Cluster::prepare(1, &Vec::from_iter(flags.iter().map(String::as_str)));
        let member = &mut cluster.members[0];
        member.options.flags.push(format!("--zookeeper-super-digest-file={}", self.path("digest")));
        let directory = member.options.data_dir.to_string_lossy();
        let place = ["snapshot", "restore", &self.path("moved.oar"), "--data-dir", &directory];
        let founders = ["--name", member.name(), "--initial-cluster", &member.options.initial_cluster];
        Oarlock::new(&[]).text(&[place.as_slice(), &founders].concat());
        start(cluster).await
    }

    /// Compares the server `zk` with a member, requires the exit code, and returns the output.
    fn verify(&self, cluster: &Cluster, password_file: Option<&str>, code: i32) -> String {
        let files = self.path("zk");
        let login = password_file.map(|file| format!("--super-password-file={}", self.path(file)));
        let mut arguments = vec!["zookeeper", "verify", &files, "--server", address(&cluster.members[0])];
        arguments.extend(login.as_deref());
        let output = Oarlock::new(&[]).run(&arguments);
        assert_eq!(output.code, code, "{}{}", output.out, output.err);
        output.out
    }
}

fn zxid_in_name(file: &Path) -> u64 {
    u64::from_str_radix(&file.extension().unwrap_or_default().to_string_lossy(), 16).expect("it is a zxid")
}

fn edit(file: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut content = fs::read(file).expect("it exists");
    change(&mut content);
    fs::write(file, content).expect("it is ours");
}

fn adler32(bytes: &[u8]) -> [u8; 8] {
    let add = |(low, high): (u64, u64), byte: &u8| {
        ((low + u64::from(*byte)) % 65_521, (high + low + u64::from(*byte)) % 65_521)
    };
    let (low, high) = bytes.iter().fold((1, 0), add);
    (high << 16 | low).to_be_bytes()
}

/// The places of a log's transactions. Each follows its checksum and length, and precedes a `B`.
fn transactions(log: &[u8]) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut start = 28;
    while let Some(length) = log.get(start - 4..start) {
        let end = start + u32::from_be_bytes(length.try_into().expect("it has four bytes")) as usize;
        if log.get(end) != Some(&b'B') {
            break;
        }
        found.push(start..end);
        start = end + 13;
    }
    found
}

/// Changes the record of a znode in a snapshot, and corrects the checksum. `change` gets the bytes from its path on.
fn edit_znode(snapshot: &Path, path: &str, change: impl FnOnce(&mut [u8])) {
    edit(snapshot, |content| {
        let field = [&(path.len() as u32).to_be_bytes(), path.as_bytes()].concat();
        let start =
            content.windows(field.len()).position(|window| window == field).expect("it has the znode");
        change(&mut content[start + 4..]);
        let seal = content.len() - 13;
        let checksum = adler32(&content[..seal]);
        content[seal..seal + 8].copy_from_slice(&checksum);
    });
}

/// Raises the stored `cversion` of `/null`, which follows the data's length, the ACL, four longs and the version.
fn plant_wrong_counter(snapshot: &Path) {
    edit_znode(snapshot, "/null", |record| record["/null".len() + 4 + 8 + 32 + 4 + 3] += 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_moved_tree_equals_the_files_and_continues_the_sequence_numbers() {
    for version in VERSIONS {
        let copy = EnsembleCopy::of_newest_server(version);
        let report = copy.import(&["zk"], &[]);
        assert_eq!(report["digest_checked"], version != "3.4.14", "{report}");
        assert_eq!(report["quota_commands"][0], "oarlock quota set znodes /queue --keys 100000");
        let cluster = copy.restore().await;
        assert!(copy.verify(&cluster, Some("password"), 0).starts_with("no differences"));
        assert!(copy.verify(&cluster, None, CONDITION).contains("/private: cannot be read"));

        let client = connect(&cluster.members[0]).await;
        assert_eq!(client.get_data("/private").await, Err(Error::NoAuth));
        client.auth("digest", b"app:secret").await.expect("every password is accepted");
        assert_eq!(client.get_data("/private").await.expect("the ACL names the login").0, b"secret");
        assert_eq!(client.check_stat("/resident").await, Ok(None), "it was ephemeral");
        let sequential = CreateMode::PersistentSequential.with_acls(Acls::anyone_all());
        let (stat, number) =
            client.create("/queue/item-", b"", &sequential).await.expect("its parent exists");
        let of_zookeeper = fs::read_to_string(copy.path("next-number")).expect("it was packed");
        assert_eq!(number.into_i64().to_string(), of_zookeeper.trim(), "{version}");
        assert!(stat.czxid.cast_unsigned() > zxid_in_name(&copy.newest("log")) + 1_000_000);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_finds_each_planted_difference() {
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    let cluster = copy.restore().await;
    let client = connect(&cluster.members[0]).await;
    client.set_data("/null", b"", None).await.expect("it exists");
    client.set_acl("/locks", &Acls::anyone_read(), None).await.expect("it exists");
    for path in ["/ttl-long", "/unused", "/größe"] {
        client.delete(path, None).await.expect("it exists");
    }
    client.create("/container/extra", b"", &PERSISTENT).await.expect("it is new");
    client.create("/queue/gone", b"", &PERSISTENT).await.expect("it is new");
    client.delete("/queue/gone", None).await.expect("it exists");
    let listed = copy.verify(&cluster, Some("password"), CONDITION);
    for difference in [
        "/null: the data differs: 0 bytes on the server, null in the files",
        "/null: version is 1",
        "/null: mzxid",
        "/null: mtime",
        "/locks: the ACL differs",
        "/locks: aversion is 1",
        "/ttl-long: is missing",
        "/unused: is missing",
        "/größe: is missing",
        "/container/extra: exists only on the server",
        "/queue: the next sequence number",
        "/queue: pzxid",
    ] {
        assert!(listed.contains(difference), "{difference} is not in:\n{listed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_works_with_tls_and_users() {
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    let certificates = Certificates::make(&["root", "stranger"]);
    let secure = format!("127.0.0.1:{}", free_ports(1)[0]);
    let mut flags = certificates.of_all();
    flags.push(format!("--zookeeper-secure-listen={secure}"));
    let cluster = copy.restore_with(&flags).await;
    let run_as = |user: &str, line: &str| {
        let (certificate, key) = (format!("user-{user}.crt"), format!("user-{user}.key"));
        let login = certificates.flags(&[("--cacert", "ca.crt"), ("--cert", &certificate), ("--key", &key)]);
        let arguments = Vec::from_iter(login.iter().map(String::as_str).chain(line.split(' ')));
        Oarlock::new(&cluster.endpoints()).run(&arguments)
    };
    for line in ["auth add root --role root --no-password", "auth enable"] {
        assert_eq!(run_as("root", line).code, 0, "{line}");
    }
    let (files, password) = (copy.path("zk"), copy.path("password"));
    let verify = format!("zookeeper verify {files} --server {secure} --super-password-file {password}");
    let output = run_as("root", &format!("{verify} --secure"));
    assert!(output.out.starts_with("no differences"), "{output:?}");
    let output = run_as("root", &verify);
    assert!(output.code == LOCAL && output.err.contains("needs --secure"), "{output:?}");
    let output = run_as("stranger", &format!("{verify} --secure"));
    assert!(output.code == LOCAL && output.err.contains("--cert must name a user"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_goes_on_when_its_connections_break() {
    const BYTES_OF_A_CONNECTION: u64 = 3_000;
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    let cluster = copy.restore().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let relay = listener.local_addr().expect("it is bound").to_string();
    let member = address(&cluster.members[0]).to_owned();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&member).await.expect("the member listens");
            let (mut requests, mut to_client) = client.split();
            let (replies, mut to_server) = server.split();
            let mut replies = replies.take(BYTES_OF_A_CONNECTION);
            tokio::select! {
                _ = tokio::io::copy(&mut requests, &mut to_server) => {}
                _ = tokio::io::copy(&mut replies, &mut to_client) => {}
            }
        }
    });
    let login = format!("--super-password-file={}", copy.path("password"));
    let output =
        Oarlock::new(&[]).run(&["zookeeper", "verify", &copy.path("zk"), "--server", &relay, &login]);
    assert!(output.err.contains("connecting again"), "{output:?}");
    assert_eq!(output.out.split(';').next(), copy.verify(&cluster, Some("password"), 0).split(';').next());
}

#[test]
fn directories_are_found_as_people_copy_them() {
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    let expected = copy.import(&["zk"], &[])["state_digest"].clone();
    copy.shell(
        "mkdir flat 'my copy' linked; cp zk/*/version-2/* flat; mkdir -p deep/var/lib; cp -r zk deep/var/lib
         cp -r flat 'my copy/version-2'; ln -s ../zk/data ../zk/logs linked
         cp -r flat mixed; mkdir mixed/lost+found; touch mixed/log.txt mixed/snapshot.1.bak mixed/._log.1 mixed/zoo.cfg
         cp -r flat read-only; chmod -R a-w read-only",
    );
    for variant in ["flat", "my copy", "my copy/version-2/", "deep", "linked", "mixed", "read-only"] {
        assert_eq!(copy.import(&[variant], &[])["state_digest"], expected, "{variant}");
    }
    let again = ["zookeeper", "import", &copy.path("zk"), "--to", &copy.path("moved.oar")];
    assert!(Oarlock::new(&[]).fails(USAGE, &again).contains("exists already"));
    copy.shell("chmod -R u+w read-only; mv flat zk/backup");
    copy.assert_refused("in two places", copy.path("zk").as_ref());
}

#[test]
fn the_server_with_the_highest_epoch_and_then_zxid_is_chosen() {
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    copy.shell("cp -r zk ahead");
    edit(&copy.last_log(), |log| log.truncate(transactions(log).pop().expect("it has one").start - 12));
    for order in [["zk", "ahead"], ["ahead", "zk"]] {
        assert_eq!(copy.import(&order, &[])["server"], copy.path("ahead"));
    }
    copy.shell("echo 9 >zk/data/version-2/currentEpoch");
    assert_eq!(copy.import(&["ahead", "zk"], &[])["server"], copy.path("zk"));
}

#[test]
fn a_torn_last_record_is_left_out_and_an_incomplete_snapshot_is_skipped() {
    for version in VERSIONS {
        let copy = EnsembleCopy::of_newest_server(version);
        let whole = copy.import(&["zk"], &[]);
        edit(&copy.newest("snapshot"), |snapshot| snapshot.truncate(snapshot.len() / 2));
        let from_older = copy.import(&["zk"], &[]);
        assert_eq!(from_older["state_digest"], whole["state_digest"], "{version}");
        edit(&copy.last_log(), |log| {
            let last = transactions(log).pop().expect("it has one");
            log[last.start + 20..].fill(0);
        });
        let replayed = |report: &Value| report["transactions"].as_u64().expect("it is a number");
        assert_eq!(replayed(&copy.import(&["zk"], &[])), replayed(&from_older) - 1, "{version}");
    }
}

#[test]
fn missing_and_damaged_files_are_refused() {
    for version in VERSIONS {
        let copy = EnsembleCopy::of_newest_server(version);
        copy.shell("cp -r zk intact");
        let repair = || copy.shell("rm -r zk; cp -r intact zk");
        let log = copy.last_log();
        let snapshot = copy.newest("snapshot");
        let records = transactions(&fs::read(&log).expect("it exists"));
        let before_last = records[records.len() - 2].clone();

        edit(&log, |log| log[before_last.start + 3] ^= 1);
        copy.assert_refused("bad checksum", &log);
        repair();
        edit(&log, |log| log[before_last.start - 4] = 0x7f);
        copy.assert_refused("damaged length", &log);
        repair();
        edit(&log, |log| log.truncate(before_last.start + 20));
        copy.assert_refused("ends within the record", &log);
        repair();
        edit(&log, |log| drop(log.drain(before_last.start - 12..=before_last.end)));
        copy.assert_refused("there is a gap", &log);
        repair();
        copy.files("snapshot").iter().for_each(|snapshot| edit(snapshot, |content| content[30] ^= 1));
        copy.assert_refused("bad checksum", &snapshot);
        repair();
        edit_znode(&snapshot, "/null", |record| record[2] = b'/');
        copy.assert_refused("\"/n/ll\" is an orphan", &snapshot);
        repair();
        // This makes the snapshot show a change that no log has, as if the last log were missing.
        edit_znode(&snapshot, "/null", |record| record["/null".len() + 4 + 8 + 8 + 3] = 9);
        copy.assert_refused("a log is missing", &snapshot);
        copy.shell("rm -r zk/logs");
        copy.assert_refused("no transaction log", copy.path("zk").as_ref());
        repair();
        copy.shell(&format!("gzip '{}'", log.display()));
        copy.assert_refused("Unpack it", format!("{}.gz", log.display()).as_ref());
        repair();
        // The oldest snapshot needs all logs.
        copy.files("snapshot").iter().skip(1).for_each(|newer| fs::remove_file(newer).expect("it is ours"));
        let logs = copy.files("log");
        fs::remove_file(&logs[0]).expect("it is ours");
        copy.assert_refused("there is a gap", &logs[1]);
    }
}

#[test]
fn doubts_about_files_are_not_passed_over() {
    let copy = EnsembleCopy::of_newest_server("3.4.14");
    let warnings = |servers: &[&str]| {
        let to = copy.path("moved.oar");
        fs::remove_file(&to).expect("an import has written it");
        let directories = Vec::from_iter(servers.iter().map(|server| copy.path(server)));
        let mut arguments = vec!["zookeeper", "import", "--to", &to];
        arguments.extend(directories.iter().map(String::as_str));
        Oarlock::new(&[]).run(&arguments).err
    };
    copy.shell("mkdir other; cp zk/logs/version-2/log.100000001 other");
    assert!(warnings(&["zk", "other"]).contains("check that both belong to one ensemble"));
    copy.shell("cp -r zk twin");
    assert!(!warnings(&["zk", "twin"]).contains("warning"));
    copy.shell("echo 9 | tee zk/data/version-2/currentEpoch >twin/data/version-2/currentEpoch");
    assert!(warnings(&["zk", "twin"]).contains("has no log.900000001"));
    edit(&copy.last_log(), |log| log.truncate(transactions(log)[0].end + 1));
    assert!(warnings(&["zk"]).contains("Compare its size"));

    // The first log of an ensemble has this name also if the ensemble began with data.
    let copy = EnsembleCopy::of_newest_server("3.4.14");
    let whole = copy.import(&["zk"], &[]);
    copy.shell("rm zk/data/version-2/snapshot.*");
    copy.assert_refused("--allow-no-snapshot", copy.path("zk").as_ref());
    assert_eq!(copy.import(&["zk"], &["--allow-no-snapshot"])["state_digest"], whole["state_digest"]);
}

#[test]
fn the_servers_are_compared_with_each_other() {
    let copy = EnsembleCopy::of("3.4.14");
    let import = |others: &[&str]| {
        let to = copy.path("moved.oar");
        let _ = fs::remove_file(&to);
        Oarlock::new(&[]).run(&[&["zookeeper", "import", "--to", &to, &copy.path("zk3")], others].concat())
    };
    let foreign = import(&[&EnsembleCopy::of("3.6.4").path("zk2")]);
    assert!(foreign.code == LOCAL && foreign.err.contains("different ensembles"), "{}", foreign.err);

    copy.shell("ln -s zk3 again");
    for twice in ["zk3", "again"] {
        let refused = import(&[&copy.path("zk1"), &copy.path(twice)]);
        assert!(refused.code == LOCAL && refused.err.contains("named twice"), "{}", refused.err);
    }

    // Without a digest, only another server shows that the last log of an epoch is missing.
    copy.shell("rm zk3/data/version-2/snapshot.2*");
    assert!(!import(&[&copy.path("zk1")]).err.contains("warning"));
    copy.shell("rm zk3/logs/version-2/log.10000003d");
    let lacking = import(&[&copy.path("zk1")]);
    assert!(
        lacking.code == LOCAL && lacking.err.contains("lacks the transaction 0x10000003d"),
        "{}",
        lacking.err
    );

    // Servers that are behind prove it only as a majority.
    copy.shell("rm zk[12]/data/version-2/snapshot.2* zk[12]/logs/version-2/log.2*");
    for log in ["zk1/logs/version-2/log.10000004a", "zk2/logs/version-2/log.100000032"] {
        edit(copy.path(log).as_ref(), |log| {
            // The epoch follows the session id and the client's xid.
            let later = transactions(log).into_iter().find(|record| log[record.start + 15] == 2);
            log[later.expect("the log reaches into epoch 2").start - 12..].fill(0);
        });
    }
    let doubted = import(&[&copy.path("zk1")]);
    assert!(doubted.code == 0 && doubted.err.contains("lacks the transaction"), "{}", doubted.err);
    let proved = import(&[&copy.path("zk1"), &copy.path("zk2")]);
    assert!(proved.code == LOCAL && !proved.err.contains("leave out"), "{}", proved.err);
}

#[test]
fn a_wrong_counter_fails_the_digest() {
    for version in ["3.6.4", "3.9.5"] {
        let copy = EnsembleCopy::of_newest_server(version);
        plant_wrong_counter(&copy.newest("snapshot"));
        copy.assert_refused("--ignore-digest", &copy.last_log());
        assert_eq!(copy.import(&["zk"], &["--ignore-digest"])["digest_checked"], false);
    }
}
