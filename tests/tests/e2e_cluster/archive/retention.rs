//! Tests that an archiver removes files only when its operator means it.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_shorter_retention_needs_a_confirmation_and_a_member_of_the_archive() {
    let cluster = Cluster::start(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    let often = ["--snapshot-every", "1ms"];
    archive.start(&[&often[..], &["--keep", "90d"]].concat());
    archive.wait_for(1).await;
    archive.write_snapshot("/a").await;
    archive.process.kill();
    let log = archive.process.log();
    assert!(log.lines().next().is_some_and(|first| first.ends_with("keeping the last 90days")), "{log}");
    let oldest = archive.files(".snapshot").remove(0);

    let other_cluster = Cluster::start(1, &[]).await;
    let other = Oarlock::new(&other_cluster.endpoints());
    other.fails(2, &["archive", "run", "--to", &archive.dir, "--keep", "1ms", "--shorten"]);
    assert!(oldest.exists());

    for keep in [&[][..], &["--keep", "0.001"]] {
        archive.start(&[&often[..], keep].concat());
        for _ in 0..3 {
            archive.write_snapshot("/a").await;
        }
        archive.process.kill();
        assert!(oldest.exists(), "{}", archive.process.log());
        assert_eq!(archive.status()["keep_seconds"], 90.0 * 86_400.0);
    }
    let log = archive.process.log();
    assert!(log.contains("--keep has no unit, so it means 1ms") && log.contains("with --shorten"), "{log}");

    archive.start(&["--keep", "1ms", "--shorten"]);
    archive.wait_until("one snapshot", |archive| archive.files(".snapshot").len() == 1).await;
    archive.wait_until("the new retention", |archive| archive.status()["keep_seconds"] == 0.001).await;
    archive.process.stop(PATIENCE).await;
    archive.oarlock.text(&["archive", "check", &archive.dir]);
    assert!(!archive.process.log().contains("is missing"), "{}", archive.process.log());
}
