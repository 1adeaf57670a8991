//! Tests `oarlock archive`, and restores from archives, with real members.

mod advice;
mod copies;
mod freshness;
mod retention;

use super::system::{has_mounts, on_disk};
use futures::TryStreamExt;
use oarlock_client::{Client, Credentials, prefix};
use oarlock_test_cluster::{
    Cluster, CommandOutput, Oarlock, PATIENCE, ServerProcess, eventually, free_ports,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const ROOT: &str = "--user=root:root";

type Keys = BTreeMap<String, String>;

/// An archive in a cluster's directory, and its archiver.
struct TestArchive {
    oarlock: Oarlock,
    dir: String,
    process: ServerProcess,
}

impl TestArchive {
    fn new(cluster: &Cluster) -> Self {
        let dir = cluster.directory().join("archive").display().to_string();
        let process = ServerProcess::new(cluster.directory().join("archiver.log"));
        Self { oarlock: Oarlock::new(&cluster.endpoints()), dir, process }
    }

    fn command(&self, flags: &[&str]) -> std::process::Command {
        self.oarlock
            .command(&[&["archive", "run", "--to", &self.dir, "--file-every", "200ms"], flags].concat())
    }

    fn start(&mut self, flags: &[&str]) {
        self.process.start(self.command(flags), |mut command| command.spawn()).expect("it is built");
    }

    async fn wait_until(&self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let what = format!("{what}; see {}", self.process.log_path().display());
        eventually(&what, async || is_done(self)).await;
    }

    /// The status; null before the first file.
    fn status(&self) -> Value {
        let output = self.oarlock.run(&["-o", "json", "archive", "status", &self.dir]);
        serde_json::from_str(&output.out).unwrap_or_default()
    }

    async fn wait_for(&self, revision: u64) {
        let newest = |status: Value| status["ranges"].as_array()?.last()?["to"]["revision"].as_u64();
        self.wait_until(&format!("revision {revision}"), |archive| {
            newest(archive.status()) >= Some(revision)
        })
        .await;
    }

    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let files = std::fs::read_dir(&self.dir).expect("listed").map(|entry| entry.expect("read").path());
        let mut files: Vec<_> = files.filter(|path| path.to_string_lossy().ends_with(extension)).collect();
        files.sort();
        files
    }

    /// Waits until the archiver's log has `text` this many times.
    async fn wait_for_log(&self, text: &str, count: usize) {
        self.wait_until(text, |archive| archive.process.log().matches(text).count() >= count).await;
    }

    /// Changes `key`, and waits for a snapshot with that change. The archiver needs a short `--snapshot-every`.
    async fn write_snapshot(&self, key: &str) {
        let revision = self.oarlock.json(&["put", key, "1"])["revision"].to_string();
        self.wait_for_log(&format!(".snapshot: revision {revision},"), 1).await;
    }

    /// Restores into the directory of a cluster's only member.
    fn restore(&self, into: &Cluster, target: &[&str]) -> CommandOutput {
        let options = &into.members[0].options;
        let mut command = self.oarlock.command(&["snapshot", "restore", &self.dir, "--name", &options.name]);
        command.args(target).args(["--initial-cluster", &options.initial_cluster]).env("TZ", "XYZ-2");
        command.arg("--data-dir").arg(&options.data_dir).output().expect("it is built").into()
    }

    /// Restores, starts the new cluster, and returns its keys and its revision.
    async fn restored(&self, target: &[&str], login: Option<Credentials>) -> (Keys, u64) {
        let mut cluster = Cluster::prepare(1, &[]);
        let restored = self.restore(&cluster, target);
        assert_eq!(restored.code, 0, "{target:?}: {restored:?}");
        cluster.members[0].start();
        cluster.wait_ready().await;
        let page = connect(&cluster, login).await.range(prefix("/")).all().await.expect("read");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (page.records.iter().map(|record| (text(&record.key), text(&record.value))).collect(), page.revision)
    }

    /// Restores with an error, which leaves nothing. Returns the message.
    fn refused(&self, code: i32, target: &[&str]) -> String {
        let cluster = Cluster::prepare(1, &[]);
        let refused = self.restore(&cluster, target);
        assert_eq!(refused.code, code, "{target:?}: {refused:?}");
        assert!(!cluster.members[0].options.data_dir.exists(), "{target:?} has left a directory");
        refused.err
    }
}

async fn connect(cluster: &Cluster, login: Option<Credentials>) -> Client {
    let builder = Client::builder().deadline(PATIENCE);
    let builder = login.into_iter().fold(builder, |builder, login| builder.credentials(login));
    builder.connect(cluster.endpoints()).await.expect("connected")
}

/// Puts by their revision.
#[derive(Default)]
struct PutModel(BTreeMap<u64, (String, String)>);

impl PutModel {
    /// Puts at the same time, so that entries have several revisions. Returns the last revision.
    async fn write(&mut self, client: &Client, count: usize) -> u64 {
        let puts = (self.0.len()..self.0.len() + count).map(|number| async move {
            let (key, value) = (format!("/k/{}", number % 17), number.to_string());
            (client.put(key.clone(), value.clone()).await.expect("written").revision, (key, value))
        });
        self.0.extend(futures::future::join_all(puts).await);
        *self.0.last_key_value().expect("there were puts").0
    }

    fn at(&self, revision: u64) -> Keys {
        self.0.range(..=revision).map(|(_, put)| put.clone()).collect()
    }
}

/// Changes a bit in the body of a file.
fn damage(file: &Path) {
    let mut bytes = std::fs::read(file).expect("read");
    bytes[15] ^= 1;
    std::fs::write(file, bytes).expect("written");
}

fn file_name(path: &Path) -> String {
    path.file_name().expect("a name").to_string_lossy().into_owned()
}

fn metric(address: &str, name: &str) -> f64 {
    let mut stream = std::net::TcpStream::connect(address).expect("the archiver listens");
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    let page = std::fs::read_to_string(oarlock_tests::root().join("docs/metrics.md")).expect("in the tree");
    assert!(page.contains(&format!("`{name}`")), "add {name} to docs/metrics.md");
    response.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(&response)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_chain_survives_a_killed_archiver_a_killed_member_and_a_new_member() {
    let mut cluster = Cluster::start(3, &[]).await;
    let (mut archive, mut model) = (TestArchive::new(&cluster), PutModel::default());
    let client = connect(&cluster, None).await;
    archive.start(&[]);
    archive.wait_for(1).await;
    let second = archive.oarlock.fails(1, &["archive", "run", "--to", &archive.dir]);
    assert!(second.contains("another archiver") && second.contains(&archive.dir), "{second}");
    let early = model.write(&client, 50).await;
    archive.process.kill();
    cluster.join("n4").await;
    model.write(&client, 50).await;
    archive.start(&["--snapshot-every", "1s"]);
    archive.wait_until("a second snapshot", |archive| archive.files(".snapshot").len() > 1).await;
    cluster.members[0].kill();
    let last = model.write(&client, 50).await;
    archive.wait_for(last).await;
    let stopped = archive.process.stop(PATIENCE).await;
    assert!(stopped.is_some_and(|status| status.success()), "{}", archive.process.log());
    drop(cluster.members.drain(..));

    let status = archive.oarlock.json(&["archive", "check", &archive.dir, "--deep"]);
    assert_eq!(
        (status["ranges"].as_array().map(Vec::len), &status["gaps"]),
        (Some(1), &Value::Array(vec![]))
    );
    for file in archive.files("").into_iter().chain([PathBuf::from(&archive.dir)]) {
        assert_eq!(file.metadata().expect("there").permissions().mode() & 0o77, 0, "{}", file.display());
    }
    let (keys, revision) = archive.restored(&["--revision", &(early - 20).to_string()], None).await;
    assert_eq!(keys, model.at(early - 20));
    // The timeline depends on the date.
    let timeline = revision >> 40;
    assert!(timeline >= 1, "{timeline}");
    let newest = status["ranges"][0]["to"]["time"].as_str().expect("a time");
    let (keys, revision) = archive.restored(&["--at", newest, "--above", "32"], None).await;
    assert_eq!(keys, model.at(last));
    assert!((32..=33).contains(&((revision >> 40) - timeline)), "{revision} after timeline {timeline}");
    let snapshot = archive.files(".snapshot")[0].display().to_string();
    assert!(archive.oarlock.text(&["snapshot", "check", &snapshot]).contains(": OK"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_role_backup_archives_and_gets_no_key_of_tokens() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let (mut archive, mut model) = (TestArchive::new(&cluster), PutModel::default());
    let oarlock = archive.oarlock.clone();
    for (name, role) in [("root", "root"), ("bert", "backup"), ("olga", "operator")] {
        let added =
            oarlock.run_with(&["auth", "add", name, "--role", role, "--new-password-file", "-"], name);
        assert_eq!(added.code, 0, "{added:?}");
    }
    oarlock.text(&["auth", "enable"]);
    let refused = oarlock.fails(5, &["--user=olga:olga", "archive", "run", "--to", &archive.dir]);
    assert!(refused.contains(r#"the user "olga" lacks the role backup"#), "{refused}");
    assert!(refused.contains("run: oarlock auth grant-role olga backup"), "{refused}");
    assert!(!Path::new(&archive.dir).exists());
    archive.start(&["--user=bert:bert"]);
    archive.wait_for(1).await;
    let root = || Some(Credentials::password("root", "root"));
    let client = connect(&cluster, root()).await;
    archive.wait_for(model.write(&client, 5).await).await;
    oarlock.text(&[ROOT, "auth", "rotate"]);
    let last = model.write(&client, 5).await;
    archive.wait_for(last).await;

    // The entries that enabled authentication and rotated the key.
    let batch = std::pin::pin!(client.follow_log(2).await.expect("root may")).try_next().await;
    let entries = batch.expect("a batch").expect("a batch").entries;
    let erased = entries.iter().filter(|entry| entry.data.windows(32).any(|key| key == [0; 32]));
    assert_eq!(erased.count(), 2);

    oarlock.text(&[ROOT, "auth", "revoke-role", "bert", "backup"]);
    let ended = archive.process.wait(PATIENCE).await.and_then(|status| status.code());
    assert_eq!(ended, Some(5), "{}", archive.process.log());
    oarlock.text(&["archive", "check", &archive.dir, "--deep"]);
    assert_eq!(archive.restored(&["--revision", &last.to_string()], root()).await.0, model.at(last));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn entries_are_kept_for_an_absent_archiver_and_a_gap_is_named() {
    let mut cluster = Cluster::start(1, &["--snapshot-count=10", "--log-segment-bytes=1048576"]).await;
    let (mut archive, mut model) = (TestArchive::new(&cluster), PutModel::default());
    let client = connect(&cluster, None).await;
    let saved = cluster.directory().join("saved");
    // A saved snapshot writes the state to disk, after which the member truncates its log.
    let fill_log = async |oarlock: &Oarlock| {
        for _ in 0..20 {
            client.put("filler", vec![b'f'; 300_000]).await.expect("written");
        }
        oarlock.text(&["snapshot", "save", &saved.display().to_string()]);
        std::fs::remove_file(&saved).expect("removed");
    };
    archive.start(&[]);
    archive.wait_for(1).await;
    archive.process.kill();
    fill_log(&archive.oarlock).await;
    archive.start(&[]);
    let before = model.write(&client, 5).await;
    archive.wait_for(before).await;
    assert_eq!(archive.status()["gaps"], Value::Array(vec![]));

    archive.process.kill();
    cluster.members[0].replace(None).await;
    cluster.wait_ready().await;
    fill_log(&archive.oarlock).await;
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let after = model.write(&client, 5).await;
    archive.start(&["--metrics-listen", &address]);
    archive.wait_for(after).await;
    archive.process.wait_for_log("gap: no member has entry").await;
    assert_eq!(metric(&address, "oarlock_archive_gaps_total"), 1.0);
    let age = || metric(&address, "oarlock_archive_age_seconds");
    archive.wait_until("a young archive of an idle cluster", |_| age() < 2.0).await;
    cluster.members[0].kill();
    archive.wait_until("an archive that grows older", |_| age() > 2.0).await;
    assert!(archive.oarlock.text(&["archive", "check", &archive.dir, "--deep"]).contains("gap: from"));
    let message = archive.refused(3, &["--revision", &(before + 1).to_string()]);
    let nearest = [before, after].map(|revision| format!("(revision {revision})"));
    assert!(message.contains("in a gap") && nearest.iter().all(|one| message.contains(one)), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn bad_input_and_damage_get_a_sentence_and_leave_nothing() {
    let cluster = Cluster::start(1, &[]).await;
    let (mut archive, mut model) = (TestArchive::new(&cluster), PutModel::default());
    let (oarlock, dir) = (archive.oarlock.clone(), archive.dir.clone());
    assert!(archive.refused(1, &["--revision", "1"]).contains(&dir));
    let client = connect(&cluster, None).await;
    let mut revisions = vec![model.write(&client, 3).await];
    archive.start(&[]);
    for _ in 0..3 {
        archive.wait_for(revisions[revisions.len() - 1]).await;
        revisions.push(model.write(&client, 1).await);
    }
    archive.wait_for(revisions[3]).await;
    archive.process.kill();
    let last = revisions[3].to_string();
    let refusals: [(i32, &[&str], &[&str]); 7] = [
        (2, &[], &["add --at TIME or --revision N", "newest moment"]),
        (2, &["--at", "2999-01-01 10:00"], &["in the future"]),
        (2, &["--at", "now", "--revision", "3"], &["cannot be used with"]),
        (2, &["--revision", &last, "--above", "1099511627776"], &["too high"]),
        (3, &["--at", "2020-01-01 10:00"], &["2020-01-01 10:00:00 +02:00", "first snapshot", "(revision 4)"]),
        (3, &["--at", "now"], &["after the end", &format!("+02:00 (revision {last})")]),
        (3, &["--revision", "999"], &["after the end", &format!("(revision {last})")]),
    ];
    for (code, target, parts) in refusals {
        let message = archive.refused(code, target);
        assert!(parts.iter().all(|part| message.contains(part)), "{target:?}: {message}");
    }
    let elsewhere = cluster.directory().display().to_string();
    assert!(oarlock.fails(2, &["archive", "status", &elsewhere]).contains("not an archive"));
    assert!(oarlock.fails(2, &["snapshot", "check", &dir]).contains("oarlock archive check"));

    let other_cluster = Cluster::start(1, &[]).await;
    let mut other = TestArchive::new(&other_cluster);
    assert!(other.oarlock.fails(2, &["archive", "run", "--to", &dir]).contains("a directory of its own"));
    other.start(&[]);
    other.wait_for(1).await;
    let check = || oarlock.fails(1, &["archive", "check", &dir, "--deep"]);
    let foreign = other.files(".snapshot").remove(0);
    std::fs::copy(&foreign, Path::new(&dir).join(file_name(&foreign))).expect("copied");
    assert!(check().contains(&format!("{} belongs to another archive", file_name(&foreign))));
    std::fs::remove_file(Path::new(&dir).join(file_name(&foreign))).expect("removed");

    let file = archive.files(".entries").into_iter().nth_back(1).expect("a file for each write");
    damage(&file);
    for message in [check(), archive.refused(1, &["--revision", &last])] {
        assert!(
            message.contains(&format!("{} is damaged", file_name(&file))) && message.contains("nearest"),
            "{message}"
        );
    }
    std::fs::remove_file(&file).expect("removed");
    for message in [check(), archive.refused(1, &["--revision", &last])] {
        let missing = format!("{}*.entries is missing", &file_name(&file)[..18]);
        assert!(message.contains(&missing) && message.contains("nearest"), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn a_full_disk_is_named_and_leaves_no_gap() {
    if !has_mounts() {
        return;
    }
    let cluster = Cluster::start(1, &[]).await;
    let (mut archive, client) = (TestArchive::new(&cluster), connect(&cluster, None).await);
    let disk = PathBuf::from(&archive.dir);
    std::fs::create_dir(&disk).expect("created");
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let flags = ["--endpoints", &cluster.endpoints()[0], "--metrics-listen", &address];
    let mut command = on_disk(2, &disk, &archive.command(&flags));
    command.env("OARLOCK_CONFIG", "/dev/null");
    archive.process.start(command, |mut command| command.spawn()).expect("started");
    archive.wait_until("a snapshot", |archive| archive.process.log().contains("saved ")).await;
    // Only the archiver has the mount.
    archive.dir = format!("/proc/{}/root{}", archive.process.id().expect("it runs"), disk.display());
    let ballast = Path::new(&archive.dir).join("ballast");
    std::fs::write(&ballast, vec![1; 2 << 20]).expect_err("the disk is smaller");
    let value: Vec<u8> = (0..600_000).map(|_| rand::random()).collect();
    let revision = client.put("/large", value).await.expect("written").revision;
    let log = archive.process.wait_for_log("No space left").await;
    let message = log.lines().find(|line| line.contains("No space left")).expect("it was there");
    assert!(message.contains(&*disk.to_string_lossy()) && message.contains("(revision 1)"), "{log}");
    assert!(message.contains("KiB more. Enlarge it"), "{log}");
    archive.wait_until("an old archive", |_| metric(&address, "oarlock_archive_age_seconds") > 1.0).await;
    std::fs::remove_file(ballast).expect("removed");
    freshness::assert_reported_moment_restores(&archive, &address).await;
    archive.wait_for(revision).await;
    assert_eq!(
        archive.oarlock.json(&["archive", "check", &archive.dir, "--deep"])["gaps"],
        Value::Array(vec![])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_archive_goes_on_after_a_failover_without_the_lost_tail() {
    let mut cluster = Cluster::start(1, &[]).await;
    let client = connect(&cluster, None).await;
    let second = cluster.add_second_site(&client).await;
    let (mut archive, mut model) = (TestArchive::new(&cluster), PutModel::default());
    archive.start(&[]);
    archive.wait_for(1).await;
    model.write(&client, 20).await;
    let kept = client.put("covered", "yes").covered().await.expect("both sites have it").revision;
    cluster.members[second].kill();
    for number in 0..5 {
        archive.wait_for(client.put(format!("/lost/{number}"), "x").await.expect("written").revision).await;
    }
    let in_tail = archive.status()["ranges"][0]["to"]["time"].as_str().expect("a time").to_owned();
    cluster.members.remove(0);
    cluster.members[0].start();
    let at_b = Oarlock::new(&cluster.endpoints());
    let order = ["site", "failover", "b", "--pause", "0", "--timeout", "60s"];
    archive.wait_until("site b answers", |_| at_b.run(&["site", "status"]).code == 0).await;
    at_b.text(&order);
    let last = model.write(&connect(&cluster, None).await, 5).await;
    archive.wait_for(last).await;
    archive
        .wait_until("a snapshot of the new timeline", |archive| archive.files(".snapshot").len() == 2)
        .await;
    archive.process.kill();

    let status = at_b.json(&["archive", "check", &archive.dir, "--deep"]);
    assert_eq!((&status["gaps"], &status["failovers"][0]["revision"]), (&Value::Array(vec![]), &kept.into()));
    assert!(
        archive.refused(3, &["--revision", &(kept + 1).to_string()]).contains("a failover has discarded it")
    );
    assert_eq!(archive.restored(&["--at", &in_tail], None).await.0, model.at(kept));
    // Without the new snapshot, the replay leads through the failover.
    std::fs::remove_file(&archive.files(".snapshot")[1]).expect("removed");
    let (keys, revision) = archive.restored(&["--revision", &last.to_string()], None).await;
    assert!(keys == model.at(last) && revision >> 40 >= (last >> 40) + 256, "{revision}: {keys:?}");
}
