//! Tests `oarlock zookeeper export` by importing its result. `tests/conformance/zookeeper/move.py` gives it to ZooKeeper.

use super::super::{EPHEMERAL, PERSISTENT, connect};
use super::{CONDITION, EnsembleCopy, USAGE, edit_znode};
use oarlock_test_cluster::{Cluster, Oarlock, wait_for_value};
use serde_json::{Value, json};
use zookeeper_client::{Acls, Error};

/// Exit code for a write that may have happened.
const UNKNOWN: i32 = 7;

/// Replaces the server `zk` by an export of the cluster, and returns the report.
fn export(copy: &EnsembleCopy, cluster: &Cluster) -> Value {
    copy.shell("rm -rf zk back.oar");
    let oarlock = Oarlock::new(&cluster.endpoints());
    let backup = copy.path("back.oar");
    oarlock.text(&["snapshot", "save", &backup]);
    oarlock.json(&["zookeeper", "export", &backup, "--to", &copy.path("zk"), "--drop-unsupported"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_export_has_every_lasting_znode_and_names_what_it_leaves_out() {
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    let cluster = copy.restore().await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = connect(&cluster.members[0]).await;
    let rehearsal = export(&copy, &cluster);
    assert!(rehearsal["frozen"] == false && rehearsal["dropped"] == json!([]), "{rehearsal}");
    assert!(rehearsal["needs"].to_string().contains("extendedTypesEnabled"), "{rehearsal}");
    assert!(copy.verify(&cluster, Some("password"), 0).starts_with("no differences"));

    client.create("/locks/held", b"", &EPHEMERAL).await.expect("it is new");
    oarlock.text(&["put", "key", "value"]);
    oarlock.text(&["zookeeper", "freeze"]);
    // If one attempt gets its refusal too late, the command can only say that the outcome is unknown.
    let put = async || oarlock.run(&["put", "key", "later", "--timeout=2s"]);
    let refused = wait_for_value(put, |ran| ran.code != UNKNOWN).await;
    assert!(refused.err.contains("frozen for a move"), "{refused:?}");
    assert_eq!(oarlock.text(&["get", "key"]), "value");
    let report = export(&copy, &cluster);
    assert!(report["frozen"] == true && report["dropped_ephemerals"] == 1, "{report}");
    let imported = copy.import(&["zk"], &[]);
    assert!(imported["znodes"] == report["znodes"] && imported["dropped_ephemerals"] == 0, "{imported}");
    assert!(imported["containers"] != 0 && imported["ttl_znodes"] != 0, "{imported}");

    let refused = |code, to| {
        oarlock.fails(code, &["zookeeper", "export", &copy.path("back.oar"), "--to", &copy.path(to)])
    };
    assert!(refused(USAGE, "zk").contains("exists already"));
    assert!(refused(CONDITION, "out").contains("keys: 1"));

    // A server that has started from the export may have logged writes.
    copy.shell("echo 9 >zk/version-2/currentEpoch");
    copy.assert_refused("no transaction log", copy.path("zk").as_ref());
}

#[test]
fn a_sequence_number_that_zookeeper_cannot_continue_is_refused() {
    let copy = EnsembleCopy::of_newest_server("3.4.14");
    // This is the highest byte of the stored `cversion`.
    edit_znode(&copy.newest("snapshot"), "/null", |record| record["/null".len() + 4 + 8 + 32 + 4] = 0x80);
    copy.import(&["zk"], &[]);
    let arguments = ["zookeeper", "export", &copy.path("moved.oar"), "--to", &copy.path("out")];
    assert!(Oarlock::new(&[]).fails(CONDITION, &arguments).contains("/null is 2147483648"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_built_in_znodes_keep_their_acls() {
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    let source = copy.restore().await;
    let administrator = connect(&source.members[0]).await;
    administrator.auth("digest", b"admin:secret").await.expect("every password is accepted");
    for path in ["/zookeeper", "/zookeeper/quota"] {
        administrator.set_acl(path, &Acls::creator_all(), None).await.expect("it is open");
    }
    export(&copy, &source);
    copy.import(&["zk"], &[]);

    let moved = copy.restore().await;
    let anonymous = connect(&moved.members[0]).await;
    assert_eq!(anonymous.list_children("/zookeeper").await, Err(Error::NoAuth));
    assert_eq!(anonymous.create("/zookeeper/quota/x", b"", &PERSISTENT).await.err(), Some(Error::NoAuth));
    copy.verify(&moved, Some("password"), 0);

    administrator.set_acl("/zookeeper", &Acls::anyone_all(), None).await.expect("it has the permission");
    assert!(copy.verify(&source, Some("password"), CONDITION).contains("/zookeeper: the ACL differs"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_printed_quotas_admit_the_writes_that_zookeeper_admits() {
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    let cluster = copy.restore().await;
    let client = connect(&cluster.members[0]).await;
    let create =
        async |path: String, data: &str| client.create(&path, data.as_bytes(), &PERSISTENT).await.map(drop);
    for (top, limits) in [("/q2", "count=-1,bytes=-1=;byteHardLimit=100"), ("/full", "count=5,bytes=20")] {
        create(top.to_owned(), "").await.expect("it is new");
        create(format!("/zookeeper/quota{top}"), "").await.expect("it is new");
        create(format!("/zookeeper/quota{top}/zookeeper_limits"), limits).await.expect("it is new");
        for number in 10..20 {
            create(format!("{top}/consumer-offset-{number}"), "12345").await.expect("it is new");
        }
    }
    export(&copy, &cluster);

    let report = copy.import(&["zk"], &[]);
    let commands = report["quota_commands"].as_array().expect("it is a list");
    assert_eq!(commands.len(), 1, "the limits of /full are exceeded: {report}");
    let command = commands[0].as_str().expect("it is a text");
    let arguments = command.strip_prefix("oarlock quota set ").expect(command);
    Oarlock::new(&cluster.endpoints()).enforce_quota(&Vec::from_iter(arguments.split(' ')));
    for number in 20..30 {
        create(format!("/q2/consumer-offset-{number}"), "12345")
            .await
            .expect("ZooKeeper counts at most 100 bytes");
    }
    assert_eq!(create("/q2/large".to_owned(), &"x".repeat(100)).await, Err(Error::QuotaExceeded));
}
