//! Tests which keys `oarlock restore` changes, in which order, and what its command for an undo does.

use super::*;

/// Restores with `--yes`, and returns the words of the printed command that undoes it.
fn restore_for_undo(oarlock: &Oarlock, arguments: &[&str]) -> Vec<String> {
    let shown = oarlock.text(&[&["restore", "--yes"], arguments].concat());
    let undo = shown.split_once("to undo this: oarlock ").expect(&shown).1;
    undo.split(' ').map(str::to_owned).collect()
}

/// Writes 300 numbered keys, which a restore cannot change in one transaction.
async fn put_many(client: &Client, start: &str, value: &str) {
    for first in (0..300).step_by(50) {
        let puts = (first..first + 50).map(|number| op::put(format!("{start}{number:03}"), value.to_owned()));
        puts.fold(client.txn(), |txn, put| txn.then(put)).await.expect("it is written");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_finished_work_are_restored_only_by_name() {
    let (_cluster, oarlock, _) = start(&[]).await;
    oarlock.text(&["queue", "put", "/jobs/mail", "x"]);
    for key in ["/atomic/shop/decision", "/ids/orders", "/shop/items/100-7", "/tmp/a"] {
        oarlock.text(&["put", key, "1"]);
    }
    let (_, revision) = mark(&oarlock);
    oarlock.text(&["queue", "run", "/jobs/mail", "--count", "1", "--", "true"]);
    oarlock.text(&["once", "job", "--", "true"]);
    oarlock.text(&["add", "/ids/orders", "1000"]);
    for key in ["/atomic/shop/decision", "/shop/items/100-7", "/tmp/a"] {
        oarlock.text(&["delete", key]);
    }
    let plan = |arguments: &[&str]| planned(&oarlock, &[arguments, &["--revision", &revision]].concat());
    assert_eq!(plan(&["/", "--exclude", "/tmp/", "--exclude", "/ids/"]), ["create /shop/items/100-7"]);
    assert_eq!(plan(&["/", "--all-keys"]).len(), 6);
    assert_eq!(plan(&["/jobs/mail"]).len(), 1);
    assert_eq!(plan(&["/oarlock/once/"]), ["delete /oarlock/once/job"]);

    let warnings = |prefix| oarlock.run(&["restore", prefix, "--revision", &revision, "--dry-run"]).err;
    for (prefix, expected) in [
        ("/", "left out: 3 keys below /atomic/, /jobs/mail/, /oarlock/,"),
        ("/", "the number in /ids/orders goes down"),
        ("/jobs/mail/", "finished jobs may run again"),
        ("/typo/", "no key begins with /typo/"),
        ("/shop/*", "a prefix needs no *"),
    ] {
        assert!(warnings(prefix).contains(expected), "{expected}: {}", warnings(prefix));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_printed_undo_changes_only_the_restored_keys_of_the_same_cluster() {
    let (cluster, oarlock, client) = start(&[]).await;
    for key in ["/s/a", "/s/b", "/s/kept"] {
        oarlock.text(&["put", key, "old"]);
    }
    oarlock.text(&["put", "/s/licence", "old", "--ttl", "30d"]);
    let (_, revision) = mark(&oarlock);
    for key in ["/s/a", "/s/b", "/s/licence"] {
        oarlock.text(&["delete", key]);
    }
    oarlock.text(&["put", "/s/order1", "new"]);
    let endpoint = &cluster.endpoints()[0];
    let undo = restore_for_undo(&oarlock, &["/s/", "--revision", &revision, "--ttl", "7d", "-e", endpoint]);
    for key in ["/s/b", "/s/kept", "/s/order2"] {
        oarlock.text(&["put", key, "new"]);
    }
    // Without the printed flag, this command line has no cluster.
    let elsewhere = Oarlock::new(&[format!("127.0.0.1:{}", oarlock_test_cluster::free_ports(1)[0])]);
    let shown = elsewhere.text(&Vec::from_iter(undo.iter().map(String::as_str).chain(["--yes"])));
    assert!(shown.contains("skip    /s/b  was changed again later"), "{shown}");
    let expected = ["/s/b", "/s/kept", "/s/order1", "/s/order2"].map(|key| (key.into(), "new".into()));
    assert_eq!(contents(&client, "/s/").await, expected);
    for wrong in ["1", "9-8", "x"] {
        assert!(oarlock.fails(USAGE, &["restore", "/s/", "--undo", wrong]).contains("such as 31-35"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_to_live_is_called_so_and_checked_before_the_list() {
    let (_cluster, oarlock, _) = start(&[]).await;
    oarlock.text(&["put", "/l/old", "1", "--ttl", "1h"]);
    let (_, revision) = mark(&oarlock);
    oarlock.text(&["delete", "/l/old"]);
    oarlock.text(&["put", "/l/new", "1", "--ttl", "1h"]);
    let shown = oarlock.text(&["restore", "/l/", "--revision", &revision, "--dry-run"]);
    assert!(
        shown.contains("/l/new  has a time to live") && shown.contains("/l/old  had a time to live"),
        "{shown}"
    );
    for ttl in ["0s", "1ms"] {
        let refused = oarlock.run(&["restore", "/l/", "--revision", &revision, "--yes", "--ttl", ttl]);
        assert!(
            refused.code == USAGE && refused.out.is_empty() && refused.err.contains("--ttl"),
            "{refused:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_does_not_stop_a_restore_whose_result_fits_it() {
    let (_cluster, oarlock, client) = start(&[]).await;
    oarlock.enforce_quota(&["prefix", "/q/", "--keys", "400"]);
    put_many(&client, "/q/a", "v").await;
    let before = contents(&client, "/q/").await;
    let (_, revision) = mark(&oarlock);
    client.delete(prefix("/q/")).await.expect("they are deleted");
    put_many(&client, "/q/z", "v").await;
    let after = contents(&client, "/q/").await;
    let undo = restore_for_undo(&oarlock, &["/q/", "--revision", &revision]);
    assert!(contents(&client, "/q/").await == before);
    oarlock.text(&Vec::from_iter(undo.iter().map(String::as_str).chain(["--yes"])));
    assert!(contents(&client, "/q/").await == after);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_whose_result_exceeds_a_quota_changes_nothing() {
    let (_cluster, oarlock, client) = start(&[]).await;
    put_many(&client, "/q/a", "v").await;
    put_many(&client, "/q/b", "v").await;
    let (_, revision) = mark(&oarlock);
    client.delete(prefix("/q/")).await.expect("they are deleted");
    // The prefix is over the first quota already, and the restore would shrink it.
    for start in ["/q/x", "/q/y", "/q/z"] {
        put_many(&client, start, "v").await;
    }
    let present = contents(&client, "/q/").await;
    for (name, flag, limit, needed) in [
        ("/q/", "--keys", "599", "599 keys, and the restore needs 600"),
        ("/q/b", "--bytes", "100", "100 bytes, and the restore needs"),
    ] {
        oarlock.enforce_quota(&["prefix", name, flag, limit]);
        let rehearsed = oarlock.run(&["restore", "/q/", "--revision", &revision, "--dry-run"]);
        let refused = oarlock.run(&["restore", "/q/", "--revision", &revision, "--yes"]);
        assert!(contents(&client, "/q/").await == present, "{}", refused.err);
        assert!(rehearsed.code == 0 && rehearsed.err.contains(needed), "{}", rehearsed.err);
        assert!(refused.code == 5 && refused.err.contains(needed), "{}", refused.err);
        oarlock.text(&["quota", "rm", "prefix", name]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_of_bytes_does_not_stop_a_restore_whose_result_fits_it() {
    let (_cluster, oarlock, client) = start(&[]).await;
    let large = "v".repeat(100);
    oarlock.enforce_quota(&["prefix", "/q/", "--bytes", "40KiB"]);
    put_many(&client, "/q/z", "").await;
    put_many(&client, "/q/a", &large).await;
    let before = contents(&client, "/q/").await;
    let (_, revision) = mark(&oarlock);
    put_many(&client, "/q/a", "").await;
    put_many(&client, "/q/z", &large).await;
    oarlock.text(&["restore", "/q/", "--revision", &revision, "--yes"]);
    assert!(contents(&client, "/q/").await == before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_space_a_restore_only_deletes_or_changes_nothing_and_warns_of_compaction() {
    let (cluster, oarlock, client) = start(&[]).await;
    let alarm = async |action: &str| {
        let body = json!({ "action": action, "alarm": "NOSPACE" }).to_string();
        let response = cluster.members[0].http_post("/v3/maintenance/alarm", &body).await;
        assert!(response.as_ref().is_some_and(|text| text.starts_with("HTTP/1.1 200")), "{response:?}");
    };
    oarlock.text(&["put", "/q/old", "1"]);
    let (_, revision) = mark(&oarlock);
    oarlock.text(&["delete", "/q/old"]);
    oarlock.text(&["put", "/only-new/a", "1"]);
    put_many(&client, "/q/z", "v").await;
    alarm("ACTIVATE").await;

    oarlock.text(&["restore", "/only-new/", "--revision", &revision, "--yes"]);
    assert_eq!(contents(&client, "/only-new/").await, []);
    let restore = ["restore", "/q/", "--revision", &revision, "--yes"];
    let refused = oarlock.run(&restore);
    assert_eq!(contents(&client, "/q/").await.len(), 300, "{}", refused.err);
    let warning = format!("do not compact beyond revision {revision}");
    assert!(refused.code != 0 && refused.err.contains(&warning), "{}", refused.err);

    alarm("DEACTIVATE").await;
    oarlock.text(&restore);
    assert_eq!(contents(&client, "/q/").await, [("/q/old".into(), "1".into())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_prefix_comes_back_from_a_backup() {
    let (cluster, oarlock, client) = start(&[]).await;
    let backup = cluster.directory().join("backup.oar").display().to_string();
    oarlock.text(&["put", "/s/a", "1"]);
    oarlock.text(&["put", "/t/a", "1"]);
    oarlock.text(&["snapshot", "save", &backup]);
    oarlock.text(&["delete", "--prefix", "/"]);
    let refused = oarlock.fails(USAGE, &["restore", "/s/", "--at", "now", "--archive", &backup]);
    assert!(refused.contains(&format!("--backup {backup}")), "{refused}");
    let words = ["restore", "/s/", "--backup", &backup, "--yes"];
    oarlock.text(&words);
    assert_eq!(contents(&client, "/").await, [("/s/a".into(), "1".into())]);

    let (_other_cluster, other, _) = start(&[]).await;
    assert!(other.fails(USAGE, &words).contains("--other-cluster"));
    other.text(&[&words[..], &["--other-cluster"]].concat());
    assert_eq!(other.text(&["get", "/s/a"]), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exclusion_of_nothing_or_of_everything_gets_a_warning() {
    let (_cluster, oarlock, _) = start(&[]).await;
    oarlock.text(&["put", "/shop/ids/n", "1"]);
    let (_, revision) = mark(&oarlock);
    let warnings = |excluded| {
        oarlock.run(&["restore", "/shop/", "--revision", &revision, "--exclude", excluded, "--dry-run"]).err
    };
    for (excluded, expected) in [
        ("ids/", "warning: --exclude ids/ is outside /shop/"),
        ("/shop/", "warning: --exclude /shop/ covers all of /shop/"),
        ("/", "warning: --exclude / covers all of /shop/"),
    ] {
        assert!(warnings(excluded).contains(expected), "{expected}: {}", warnings(excluded));
    }
    assert!(!warnings("/shop/ids/").contains("--exclude"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefix_without_its_last_slash_is_warned_of_other_folders() {
    let (_cluster, oarlock, _client) = super::start(&[]).await;
    let (_, revision) = super::mark(&oarlock);
    let warnings = |prefix| oarlock.run(&["restore", prefix, "--revision", &revision, "--dry-run"]).err;
    oarlock.text(&["put", "/prod/new", "1"]);
    assert!(!warnings("/prod").contains("warning"));

    oarlock.text(&["put", "/prod-eu/new", "1"]);
    assert!(warnings("/prod").contains("also restores /prod-eu/new, which is outside /prod/"));
    assert!(!warnings("/prod/").contains("warning"));
}
