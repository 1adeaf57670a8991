//! Tests `oarlock znode`, and what the commands for keys say about znodes.

use super::{EPHEMERAL, PERSISTENT, connect, start};
use oarlock_test_cluster::{Cluster, Oarlock, PATIENCE};
use zookeeper_client::{Acl, Acls, AuthId, CreateMode, CreateOptions, EventType, Permission};

const PRIVATE: CreateOptions<'static> = CreateMode::Persistent.with_acls(Acls::creator_all());
const CONTAINER: CreateOptions<'static> = CreateMode::Container.with_acls(Acls::anyone_all());
const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const CONDITION_FAILED: i32 = 4;

async fn one_member() -> (Cluster, Oarlock, zookeeper_client::Client) {
    let cluster = start(Cluster::prepare(1, &[])).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = connect(&cluster.members[0]).await;
    (cluster, oarlock, client)
}

fn revision(oarlock: &Oarlock) -> String {
    oarlock.json(&["put", "mark", ""])["revision"].to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_verb_shows_or_changes_what_an_acl_protects() {
    let (cluster, oarlock, client) = one_member().await;
    client.auth("digest", b"app:password").await.unwrap();
    client.mkdir("/app", &PERSISTENT).await.unwrap();
    client.create("/app/closed", b"secret", &PERSISTENT).await.unwrap();
    client.set_acl("/app/closed", &Acls::creator_all(), None).await.unwrap();
    client.create("/app/closed/secret", b"", &PERSISTENT).await.unwrap();
    client.create("/app/gone", b"secret", &PRIVATE).await.unwrap();
    let before = revision(&oarlock);
    client.delete("/app/gone", None).await.unwrap();
    let login = cluster.directory().join("login").display().to_string();
    std::fs::write(&login, "\u{feff}app:password\r\n").unwrap();

    for verb in
        [&["ls", "/app", "-R"][..], &["get", "/app/closed"], &["history", "/app"], &["export", "/app"]]
    {
        let command = [&["znode"], verb].concat();
        let refused = oarlock.run(&command);
        assert!(!refused.out.contains("secret") && refused.err.contains("ACL"), "{verb:?}: {refused:?}");
        assert!(
            oarlock.text(&[&command[..], &["--login-file", &login]].concat()).contains("secret"),
            "{verb:?}"
        );
    }
    let restore = ["znode", "restore", "/app/gone", "--revision", &before, "--yes"];
    assert!(oarlock.fails(CONDITION_FAILED, &restore).contains("ACL"));
    oarlock.text(&[&restore[..], &["--login-file", &login]].concat());
    assert_eq!(client.get_data("/app/gone").await.unwrap().0, b"secret");

    // The right to read is not enough for any kind of step.
    client.mkdir("/fixed/old", &PERSISTENT).await.unwrap();
    let before = revision(&oarlock);
    client.delete("/fixed/old", None).await.unwrap();
    client.mkdir("/fixed/new", &PERSISTENT).await.unwrap();
    client.set_acl("/fixed", &[Acl::new(Permission::READ, AuthId::anyone())], None).await.unwrap();
    let refused = oarlock.run(&["znode", "restore", "/fixed", "--revision", &before, "--yes"]);
    assert_eq!(refused.out.matches("does not permit").count(), 3, "{refused:?}");
    assert_eq!(client.list_children("/fixed").await.unwrap(), ["new"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_fires_watches_and_leaves_ephemerals_alone() {
    let (_cluster, oarlock, client) = one_member().await;
    client.mkdir("/app/conf", &PERSISTENT).await.unwrap();
    client.mkdir("/app/taken", &PERSISTENT).await.unwrap();
    let before = revision(&oarlock);
    for path in ["/app/conf", "/app/taken", "/app"] {
        client.delete(path, None).await.unwrap();
    }
    assert!(
        oarlock
            .fails(NOT_FOUND, &["znode", "restore", "/app/conf", "--revision", &before])
            .contains("parent /app")
    );
    client.create("/app", b"new", &CONTAINER).await.unwrap();
    client.create("/app/taken", b"", &EPHEMERAL).await.unwrap();
    client.mkdir("/app/live", &PERSISTENT).await.unwrap();
    client.create("/app/live/me", b"", &EPHEMERAL).await.unwrap();
    let watches = [
        (client.check_and_watch_stat("/app/conf").await.unwrap().1, EventType::NodeCreated),
        (client.get_and_watch_data("/app").await.unwrap().2, EventType::NodeDataChanged),
        (client.list_and_watch_children("/app").await.unwrap().1, EventType::NodeChildrenChanged),
    ];

    let restored = oarlock.run(&["znode", "restore", "/app/", "--revision", &before, "--yes"]);
    assert!(
        restored.out.contains("skip    /app/taken") && restored.err.contains("not restored: 1"),
        "{restored:?}"
    );
    for (watch, expected) in watches {
        assert_eq!(tokio::time::timeout(PATIENCE, watch.changed()).await.unwrap().event_type, expected);
    }
    let listed = oarlock.json_lines(&["znode", "ls", "/app", "-R"]);
    let kinds: Vec<&str> = listed.iter().map(|znode| znode["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["persistent", "persistent", "persistent", "ephemeral", "ephemeral"]);

    let session = oarlock.json(&["session", "get", &client.session_id().0.to_string()]);
    let sessions = oarlock.json_lines(&["session", "ls"]);
    let in_list = sessions.iter().find(|listed| listed["session"] == session["session"]).unwrap();
    for holder in [&listed[3], &session, in_list] {
        assert!(holder["client_address"].as_str().unwrap().starts_with("127.0.0.1:"), "{holder}");
        assert_eq!(holder["client_member"], "n1");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_later_changes_a_restore_asks_how_many_numbers_to_skip() {
    let (cluster, oarlock, client) = one_member().await;
    client.mkdir("/queue", &PERSISTENT).await.unwrap();
    let before = revision(&oarlock);
    let file = cluster.directory().join("export").display().to_string();
    std::fs::write(&file, oarlock.text(&["znode", "export", "/queue"])).unwrap();
    client.delete("/queue", None).await.unwrap();
    oarlock.text(&["compact", &revision(&oarlock)]);

    assert!(
        oarlock
            .fails(NOT_FOUND, &["znode", "restore", "/queue", "--revision", &before])
            .contains("--archive")
    );
    assert!(oarlock.fails(USAGE, &["znode", "restore", "/", "--file", &file]).contains("it has only"));
    let restore = ["znode", "restore", "/queue", "--file", &file, "--yes"];
    assert!(oarlock.fails(USAGE, &restore).contains("--skip-numbers"));
    oarlock.text(&[&restore[..], &["--skip-numbers=1000"]].concat());
    assert_eq!(oarlock.json(&["znode", "get", "/queue"])["next_sequence"], 1000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_command_for_keys_says_that_its_path_is_a_znode() {
    let (_cluster, oarlock, client) = one_member().await;
    client.mkdir("/solr", &PERSISTENT).await.unwrap();
    for verb in ["get", "get --prefix", "ls", "delete", "export", "history", "restore --revision 1", "put"] {
        let said = |path| {
            let words = verb.split(' ').chain([path]).chain((verb == "put").then_some("value"));
            oarlock.run(&Vec::from_iter(words)).err
        };
        assert!(said("/solr").contains("/solr is a znode"), "{verb}");
        assert!(!said("/key").contains("is a znode"), "{verb}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_restore_that_the_release_level_forbids_advises_neither_a_repeat_nor_an_undo() {
    let (source, oarlock, client) = one_member().await;
    client.create("/app", b"data", &PERSISTENT).await.unwrap();
    let file = source.directory().join("export").display().to_string();
    std::fs::write(&file, oarlock.text(&["znode", "export", "/app"])).unwrap();

    let held = oarlock_tests::start_held_at_level(4, Cluster::prepare(3, &[])).await;
    let restore =
        ["znode", "restore", "/app", "--file", &file, "--other-cluster", "--skip-numbers=0", "--yes"];
    let message = Oarlock::new(&held.endpoints()).fails(USAGE, &restore);
    assert!(message.contains("level"), "{message}");
    assert!(!message.contains("repeat") && !message.contains("undo"), "{message}");
}
