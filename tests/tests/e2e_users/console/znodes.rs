//! Tests the page of znodes, and ZooKeeper's sessions and quotas on the other pages.

use super::enable_authentication;
use super::visitor::{ConsoleVisitor, encoded};
use crate::znodes::{self, EPHEMERAL, OPEN, PRIVATE};
use oarlock_test_cluster::{Oarlock, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn links_lead_through_the_tree_and_to_the_owner_session() {
    let cluster = znodes::start(1, &[]).await;
    let client = znodes::connect(&cluster.members[0]).await;
    client.create("/app", br#"{"shards":2}"#, &OPEN).await.expect("it is new");
    let markup = "/app/<img src=x>&after=z#";
    client.create(markup, b"<b>bold", &EPHEMERAL).await.expect("it is new");
    let mut multi = client.new_multi_writer();
    let mut expected = vec![markup.to_owned()];
    for number in 0..230 {
        expected.push(format!("/app/n{number:03}"));
        multi.add_create(&expected[number + 1], b"", &OPEN).expect("a valid path");
    }
    multi.commit().await.expect("they are new");

    let visitor = ConsoleVisitor::at(&cluster.members[0]);
    let mut next = visitor.get("znodes").await.link("znodes?path=/app");
    let mut children = Vec::new();
    while let Some(address) = next {
        let page = visitor.get(&address).await;
        assert!(
            page.text().contains("\"shards\": 2") && page.text().contains("Children231"),
            "{}",
            page.text()
        );
        assert!(!page.body.contains("<img src=x"), "{}", page.body);
        children.extend(page.links().into_iter().filter(|link| link.starts_with("znodes?path=/app/")));
        next = page.next_page();
    }
    assert_eq!(children.len(), expected.len());
    assert!(children.iter().zip(&expected).skip(1).all(|(link, path)| link.ends_with(path)), "{children:?}");

    let page = visitor.get(&children[0]).await;
    assert!(page.text().contains(markup) && page.text().contains("<b>bold"), "{}", page.text());
    assert!(!page.body.contains("<img src=x") && !page.body.contains("<b>bold"), "{}", page.body);
    assert!(page.text().contains("world anyone create, delete, read, write, admin"), "{}", page.text());
    let session = visitor.get(&page.link("sessions?id=").expect("the znode has an owner")).await;
    let id = format!("Session in ZooKeeper's tools{:#x}", client.session_id().0);
    assert!(session.text().contains(&id), "{}", session.text());
    assert_eq!(session.link("znodes?path=").as_ref(), children.first());
    assert!(visitor.get("sessions").await.text().contains("ZooKeeper client"));

    Oarlock::new(&cluster.endpoints()).text(&["quota", "set", "znodes", "/app", "--keys", "500"]);
    let access = visitor.wait_for("access", "232 of 500").await;
    assert!(access.text().contains("znodes /app"), "{}", access.text());
    for (path, status) in [(&b"/missing"[..], 404), (b"app", 400), (b"/app/", 400), (b"/\xff", 400)] {
        assert_eq!(visitor.get(&format!("znodes?path={}", encoded(path))).await.status, status, "{path:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_root_sees_protected_data_and_nobody_sees_hashes() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let log = folder.path().join("audit.log");
    let flag = format!("--audit-log={}", log.display());
    let cluster = znodes::start(1, &[&flag, "--audit-znodes=/app/secret"]).await;
    let member = &cluster.members[0];
    let client = znodes::connect(member).await;
    client.auth("digest", b"alice:password").await.expect("every password is accepted");
    client.create("/app", b"for everybody", &OPEN).await.expect("it is new");
    client.create("/app/secret", b"for alice", &PRIVATE).await.expect("it is new");
    client.create("/app/secret/payroll", b"", &OPEN).await.expect("it is new");
    let (acl, _) = client.get_acl("/app/secret").await.expect("alice administers it");
    let hash = acl[0].id().strip_prefix("alice:").expect("a digest").to_owned();
    let sees_secret = async |visitor: &ConsoleVisitor<'_>| {
        let page = visitor.get("znodes?path=/app/secret").await;
        assert!(page.text().contains("digest alice:x") && !page.text().contains(&hash), "{}", page.text());
        assert_eq!(page.text().contains("payroll"), page.text().contains("for alice"), "children are data");
        page.text().contains("for alice")
    };
    assert!(!sees_secret(&ConsoleVisitor::at(member)).await, "without authentication, nobody is root");

    let oarlock = Oarlock::new(&cluster.endpoints());
    enable_authentication(&cluster).await;
    let password = folder.path().join("password");
    std::fs::write(&password, "root").expect("a temporary file");
    let login = ["--user", "root", "--password-file", &password.to_string_lossy()];
    oarlock.text(
        &[&login[..], &["auth", "grant", "reader", "read", "/app", "--prefix", "--kind", "znode"]].concat(),
    );
    let reader = ConsoleVisitor::logged_in(member, "reader").await;
    let first = reader.get("znodes").await.link("znodes?path=").expect("a link to what reader may read");
    assert!(reader.get(&first).await.text().contains("for everybody"));
    assert!(!sees_secret(&reader).await);
    // A permission without a kind does not cover znodes, and neither does a built-in role.
    for user in ["app", "operator"] {
        let page = ConsoleVisitor::logged_in(member, user).await.get("znodes?path=/app/secret").await;
        assert!(page.status == 403 && page.text().contains("--kind znode"), "{user}: {}", page.text());
    }
    assert!(sees_secret(&ConsoleVisitor::logged_in(member, "root").await).await);

    let reads_of = |user: &str| {
        let text = std::fs::read_to_string(&log).expect("the log exists");
        let own = format!(r#""user":"{user}","proof""#);
        text.lines().filter(|line| line.contains(&own) && line.contains("read_node")).count()
    };
    eventually("root's visit is in the log", async || reads_of("root") != 0).await;
    // The reader was refused the root, and has read the audited znode.
    assert_eq!(["reader", "app", "root"].map(reads_of), [2, 1, 1]);
}
