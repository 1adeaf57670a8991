//! Tests that the archive commands say what they could not do, and what the operator should do.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_points_to_check_and_check_names_a_remedy() {
    let cluster = started(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    archive.start(&[]);
    archive.wait_for(0).await;
    archive.process.kill();
    let status = archive.oarlock.text(&["archive", "status", &archive.dir]);
    assert!(status.contains("not read; to find damaged files, run: oarlock archive check "), "{status}");

    for file in archive.files(".start") {
        std::fs::remove_file(file).expect("removed");
    }
    let checked = archive.oarlock.fails(1, &["archive", "check", &archive.dir]);
    assert!(checked.contains("*.start is missing"), "{checked}");
    assert!(checked.contains("restart the archiver with a new directory"), "{checked}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archiver_that_cannot_sign_off_warns() {
    let mut cluster = started(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    archive.start(&[]);
    archive.wait_for(0).await;
    cluster.members[0].kill();
    archive.process.stop(PATIENCE).await;
    let log = archive.process.log();
    assert!(log.contains("warning: cannot sign off") && log.contains("archive-old"), "{log}");
}
