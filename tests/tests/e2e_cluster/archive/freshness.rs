//! Tests that the moment which an archiver reports can be restored, whatever happens to files, members and clocks.

use super::*;
use jiff::{SignedDuration, Timestamp};
use oarlock_faults::clock::Clock;
use oarlock_test_cluster::{MemberProcess, PATIENCE};

const AGE: &str = "oarlock_archive_age_seconds";
const LOSS: &str = "until there is a new snapshot";

/// Starts the archiver, waits for its snapshot, and returns the address of its metrics.
async fn start_with_metrics(archive: &mut TestArchive, flags: &[&str]) -> String {
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    archive.start(&[flags, &["--metrics-listen", &address]].concat());
    archive.wait_for_log("saved ", 1).await;
    address
}

/// Waits until the archiver reports a moment after this call. The first attempt to restore that moment must give the
/// cluster's keys, so nobody may write meanwhile.
pub(super) async fn assert_reported_moment_restores(archive: &TestArchive, address: &str) {
    let called = Timestamp::now();
    // The age is rounded to milliseconds.
    let reported = || Timestamp::now() - SignedDuration::from_secs_f64(metric(address, AGE) + 0.01);
    archive.wait_until("a fresh archive", |_| reported() > called).await;
    let moment = format!("{:.3}", reported().max(called));
    let shown =
        archive.oarlock.text(&["restore", "/", "--at", &moment, "--archive", &archive.dir, "--dry-run"]);
    assert!(shown.ends_with("nothing to change"), "{shown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn removed_and_damaged_files_are_noticed_and_replaced_by_a_snapshot() {
    let cluster = Cluster::start(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    let mut model = PutModel::default();
    let client = connect(&cluster, None).await;
    let address = start_with_metrics(&mut archive, &[]).await;
    let newest = |extension| archive.files(extension).pop().expect("there is one");
    let remove = |file: &PathBuf| drop(std::fs::remove_file(file));
    let faults: [&dyn Fn(); 6] = [
        &|| archive.files("").iter().filter(|file| !file.ends_with(".lock")).for_each(remove),
        &|| damage(&newest(".snapshot")),
        &|| damage(&newest(".entries")),
        &|| remove(&newest(".entries")),
        &|| remove(&newest(".snapshot")),
        &|| std::fs::rename(&archive.dir, cluster.directory().join("moved")).expect("moved"),
    ];
    let mut last = 0;
    for (earlier_faults, fault) in faults.into_iter().enumerate() {
        last = model.write(&client, 3).await;
        archive.wait_for(last).await;
        fault();
        archive.wait_for_log(LOSS, earlier_faults + 1).await;
        assert_reported_moment_restores(&archive, &address).await;
    }
    assert_eq!(archive.restored(&["--revision", &last.to_string()], None).await.0, model.at(last));
    assert!(archive.oarlock.fails(1, &["archive", "run", "--to", &archive.dir]).contains("another archiver"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archiver_that_stops_does_not_name_a_moment_whose_files_are_gone() {
    let mut cluster = Cluster::start(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    start_with_metrics(&mut archive, &[]).await;
    cluster.members[0].kill();
    std::fs::remove_file(&archive.files(".snapshot")[0]).expect("removed");
    archive.process.stop(PATIENCE).await;
    let log = archive.process.log();
    assert!(log.contains("stopped. The newest changes cannot be restored"), "{log}");
    assert!(
        archive.oarlock.fails(3, &["archive", "status", &archive.dir]).contains("no moment can be restored")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_archive_is_old_while_foreign_files_outnumber_its_own() {
    let other_cluster = Cluster::start(1, &[]).await;
    let mut other = TestArchive::new(&other_cluster);
    start_with_metrics(&mut other, &["--snapshot-every", "1ms"]).await;
    for _ in 0..4 {
        other.write_snapshot("/other").await;
    }
    other.process.stop(PATIENCE).await;
    let cluster = Cluster::start(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    let address = start_with_metrics(&mut archive, &[]).await;
    let foreign = [other.files(".snapshot"), other.files(".entries")].concat();
    let copy_of = |file: &Path| Path::new(&archive.dir).join(file_name(file));
    for file in &foreign {
        std::fs::copy(file, copy_of(file)).expect("copied");
    }
    archive.wait_for_log("most of its files belong to another archive", 1).await;
    archive.wait_until("an old archive", |_| metric(&address, AGE) > 2.0).await;
    foreign.iter().for_each(|file| std::fs::remove_file(copy_of(file)).expect("removed"));
    assert_reported_moment_restores(&archive, &address).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_that_a_new_member_lacks_come_from_one_that_the_flags_do_not_name() {
    let mut cluster = Cluster::start(1, &["--snapshot-count=10"]).await;
    let mut archive = TestArchive::new(&cluster);
    let address = start_with_metrics(&mut archive, &[]).await;
    archive.process.kill();
    PutModel::default().write(&connect(&cluster, None).await, 50).await;
    let new = cluster.join("n2").await;
    cluster.wait_ready().await;
    archive.start(&["--endpoints", &cluster.members[new].client_url(), "--metrics-listen", &address]);
    archive.wait_for_log("no longer has", 1).await;
    assert_reported_moment_restores(&archive, &address).await;
    assert_eq!(archive.status()["gaps"], Value::Array(vec![]), "{}", archive.process.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_archiver_ends_when_one_member_goes_on_as_a_new_cluster() {
    let mut cluster = Cluster::start(3, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    start_with_metrics(&mut archive, &[]).await;
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    cluster.members[0].options.flags = vec!["--force-new-cluster".into()];
    cluster.members[0].start();
    let ended = archive.process.wait(PATIENCE).await.and_then(|status| status.code());
    let last_line = archive.process.last_lines(1);
    assert!(ended == Some(2) && last_line.contains("a directory of its own"), "{}", archive.process.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime"]
async fn clocks_that_jump_neither_remove_files_nor_hide_a_dead_cluster() {
    let mut cluster = Cluster::prepare(1, &[]);
    let clock = match Clock::wall(&cluster.directory().join("clock")) {
        Ok(clock) => clock,
        Err(lacking) => return oarlock_skip::skip("libfaketime", lacking.to_string()),
    };
    let with_clock = |mut command| {
        clock.give(&mut command);
        command
    };
    cluster.members[0].start_with(with_clock);
    cluster.wait_ready().await;
    cluster.wait_risen().await;
    let mut archive = TestArchive::new(&cluster);
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let flags = ["--snapshot-every", "1ms", "--metrics-listen", &address];
    archive
        .process
        .start(with_clock(archive.command(&flags)), |mut command| command.spawn())
        .expect("started");
    archive.wait_for_log("saved ", 1).await;
    archive.write_snapshot("/right").await;
    let oldest = archive.files(".snapshot").remove(0);

    clock.set_offset(30 * 86_400_000).expect("written");
    archive.write_snapshot("/ahead").await;
    archive.wait_for_log("far more files than usual", 1).await;
    assert!(oldest.exists(), "{}", archive.process.log());
    assert!(archive.oarlock.text(&["archive", "status", &archive.dir]).contains("its age is unknown"));
    let member = cluster.members[0].pid().expect("it runs");
    cluster.members[0].kill();
    Clock::forget(member);
    clock.set_offset(0).expect("written");
    archive.wait_until("an old archive", |_| metric(&address, AGE) > 1.0).await;
    Clock::forget(archive.process.kill().expect("it runs"));

    cluster.members[0].start();
    cluster.wait_ready().await;
    archive.start(&[&flags[..], &["--keep", "1h"]].concat());
    archive.write_snapshot("/corrected").await;
    assert_reported_moment_restores(&archive, &address).await;
    archive.process.kill();
    archive.start(&["--keep", "1ms", "--shorten"]);
    archive
        .wait_until("the snapshots of the future expire", |archive| archive.files(".snapshot").len() == 1)
        .await;
}
