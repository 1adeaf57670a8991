//! Tests that the archive commands say what they could not do, and what the operator should do.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_points_to_check_and_check_names_a_remedy() {
    let cluster = Cluster::start(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    archive.start(&[]);
    archive.wait_for(0).await;
    archive.process.kill();
    let status = archive.oarlock.text(&["archive", "status", &archive.dir]);
    assert!(status.contains("not read; to find damaged files, run: oarlock archive check "), "{status}");

    for file in archive.files(".start") {
        std::fs::remove_file(file).expect("removed");
    }
    assert!(archive.oarlock.fails(4, &["archive", "status", &archive.dir]).contains("has a problem"));
    let checked = archive.oarlock.fails(1, &["archive", "check", &archive.dir]);
    assert!(checked.contains("*.start is missing"), "{checked}");
    assert!(checked.contains("restart the archiver with a new directory"), "{checked}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archiver_that_cannot_sign_off_warns() {
    let mut cluster = Cluster::start(1, &[]).await;
    let mut archive = TestArchive::new(&cluster);
    archive.start(&[]);
    archive.wait_for(0).await;
    cluster.members[0].kill();
    archive.process.stop(PATIENCE).await;
    let log = archive.process.log();
    assert!(log.contains("warning: cannot sign off") && log.contains("archive-old"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_archives_gets_the_advice_to_upgrade() {
    // Release 0.2 answers unknown calls like this.
    let unknown = async |uri: axum::http::Uri| {
        tonic::Status::unimplemented(format!("{} is not offered here", uri.path()))
            .into_http::<axum::body::Body>()
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let server = tonic::transport::Server::builder().add_routes(axum::Router::new().fallback(unknown).into());
    tokio::spawn(server.serve_with_incoming(tonic::transport::server::TcpIncoming::from(listener)));
    let scratch = tempfile::tempdir().expect("the temporary directory is writable");
    let dir = scratch.path().join("archive").display().to_string();
    let refused = Oarlock::new(&[url]).fails(2, &["archive", "run", "--to", &dir]);
    assert!(
        refused.contains("release 0.3 or later") && refused.contains("oarlock snapshot save"),
        "{refused}"
    );
}
