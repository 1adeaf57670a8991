//! Tests of the commands that read an archive, on copies that lack files or have damaged ones.

use super::*;
use oarlock_test_cluster::{PATIENCE, wait_for_value};

fn copy_into(dir: &Path, files: &[PathBuf]) -> String {
    std::fs::create_dir_all(dir).expect("created");
    for file in files {
        std::fs::copy(file, dir.join(file_name(file))).expect("copied");
    }
    dir.display().to_string()
}

/// Makes an archive with a snapshot before and after the creation and the deletion of `/k/gone`, and two more.
async fn with_snapshots(cluster: &Cluster) -> TestArchive {
    let mut archive = TestArchive::new(cluster);
    archive.start(&["--snapshot-every", "1ms"]);
    archive.wait_for(1).await;
    archive.write_snapshot("/k/gone").await;
    archive.write_snapshot("/other").await;
    archive.oarlock.text(&["delete", "/k/gone"]);
    archive.write_snapshot("/other").await;
    archive.write_snapshot("/k/last").await;
    archive.process.stop(PATIENCE).await;
    archive
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_copy_that_has_missed_expired_files_fails_the_check() {
    let cluster = Cluster::start(1, &[]).await;
    let mut archive = with_snapshots(&cluster).await;
    let copy = cluster.directory().join("copy");
    copy_into(&copy, &[archive.files(".start").remove(0), archive.files(".snapshot").remove(0)]);
    archive.start(&["--keep", "1ms", "--shorten"]);
    archive.wait_for_log("expired files", 1).await;
    archive.process.stop(PATIENCE).await;
    let copy = copy_into(&copy, &archive.files(""));
    let checked = archive.oarlock.run(&["archive", "check", &copy]);
    assert!(checked.code == 1 && checked.err.contains("*.entries is missing"), "{checked:?}");
    assert!(!checked.out.contains("the members had removed"), "{checked:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn history_goes_on_after_damage_and_names_what_it_could_not_search() {
    let cluster = Cluster::start(1, &[]).await;
    let archive = with_snapshots(&cluster).await;
    let history = |dir: &str, flags: &[&str]| {
        archive.oarlock.run(&[&["-o", "json", "history", "--prefix", "/", "--archive", dir], flags].concat())
    };
    let intact = history(&archive.dir, &[]).out;

    let copy = cluster.directory().join("damaged-entries");
    let dir = copy_into(&copy, &archive.files(""));
    let newest = file_name(&archive.files(".entries").pop().expect("there is one"));
    damage(&copy.join(&newest));
    let found = history(&dir, &[]);
    assert!(found.code == 0 && found.err.contains(&format!("{newest} is damaged")), "{found:?}");
    assert_eq!(Vec::from_iter(found.out.lines()), Vec::from_iter(intact.lines().take(4)));

    let oldest = archive.files(".snapshot").remove(0);
    damage(&oldest);
    let found = history(&archive.dir, &["--deleted"]);
    assert!(found.out.contains("/k/gone") && found.err.contains(&file_name(&oldest)), "{found:?}");
    let checked = archive.oarlock.fails(1, &["archive", "check", &archive.dir]);
    assert!(checked.contains("The oldest moment that can be restored is"), "{checked}");

    archive.files(".entries").iter().for_each(|file| std::fs::remove_file(file).expect("removed"));
    let found = history(&archive.dir, &["--deleted"]);
    assert!(found.code == 3 && found.err.contains("*.entries is missing"), "{found:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_restore_at_a_relative_time_names_the_moment_for_the_other_members() {
    let cluster = Cluster::start(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    archive.start(&[]);
    archive.wait_for(1).await;
    let restore = |name: &str, source: &[&str]| {
        let data_dir = cluster.directory().join(format!("restored-{name}")).display().to_string();
        let members = "a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";
        let flags = ["--data-dir", &data_dir, "--name", name, "--initial-cluster", members];
        archive.oarlock.run(&[&["snapshot", "restore"], source, &flags].concat())
    };
    // The time must lie after the archive's beginning, and before its end.
    let relative = async || restore("a", &[&archive.dir, "--at", "2s ago"]);
    let first = wait_for_value(relative, |output| output.code == 0).await;
    let word_after = |output: &CommandOutput, text: &str| {
        let rest = output.err.split_once(text).unwrap_or_else(|| panic!("{text}: {output:?}")).1;
        rest.split([',', ';']).next().expect("a word").to_owned()
    };
    let second = restore("b", &[&archive.dir, "--at", &word_after(&first, "restore them with --at ")]);
    assert_eq!(word_after(&first, "has the id "), word_after(&second, "has the id "));

    let of_etcd = cluster.directory().join("etcd.db");
    std::fs::write(&of_etcd, [0; 4096]).expect("written");
    assert!(restore("c", &[&of_etcd.display().to_string()]).err.contains("docs/from-etcd.md"));
    let snapshot = archive.files(".snapshot")[0].display().to_string();
    assert_eq!(restore("c", &[&snapshot, "--initial-advertise-peer-urls", "http://127.0.0.1:2"]).code, 2);
    let restored = restore("c", &[&snapshot, "--initial-advertise-peer-urls", "http://127.0.0.1:3"]);
    assert!(restored.out.contains("restored the snapshot"), "{restored:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_names_its_oldest_revision_for_an_earlier_time() {
    let cluster = Cluster::start(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    archive.start(&[]);
    archive.wait_for(1).await;
    let mut restored = Cluster::prepare(1, &[]);
    assert_eq!(archive.restore(&restored, &["--revision", "1"]).code, 0);
    restored.members[0].start();
    restored.wait_ready().await;
    let oarlock = Oarlock::new(&restored.endpoints());
    for writes in 0..2 {
        let message = oarlock.fails(3, &["restore", "/", "--at", "2020-01-01"]);
        let revision = message.split_once("use --revision ").and_then(|(_, rest)| rest.split_once('.'));
        let shown = oarlock.text(&["restore", "/", "--dry-run", "--revision", revision.expect(&message).0]);
        assert_eq!(shown.matches("delete  /new").count(), writes, "{shown}");
        oarlock.text(&["put", "/new", "1"]);
    }
}
