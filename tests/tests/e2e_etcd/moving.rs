//! Moves the kept snapshots of real etcd servers to Oarlock, and back. `tests/conformance/from_etcd` moves running ones.

use oarlock_proto::etcd::etcdserverpb::alarm_request::AlarmAction;
use oarlock_proto::etcd::etcdserverpb::auth_client::AuthClient;
use oarlock_proto::etcd::etcdserverpb::kv_client::KvClient;
use oarlock_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use oarlock_proto::etcd::etcdserverpb::{
    AlarmRequest, AuthRoleRevokePermissionRequest, AuthenticateRequest, PutRequest,
};
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, Oarlock, eventually_blocking, root};
use std::time::Duration;

fn kept_snapshot(version: &str) -> String {
    root().join(format!("cli/etcd_files/testdata/{version}.db.gz")).display().to_string()
}

fn file_of(cluster: &Cluster, name: &str) -> String {
    cluster.directory().join(name).display().to_string()
}

fn as_root<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [&["--user", "root:root"], arguments].concat()
}

/// Returns the arguments that continue a file as the only member.
fn continuing<'a>(cluster: &'a Cluster, file: &'a str, data_dir: &'a str) -> Vec<&'a str> {
    let members = &cluster.members[0].options.initial_cluster;
    vec![
        "snapshot",
        "restore",
        file,
        "--continue",
        "--data-dir",
        data_dir,
        "--name",
        "n1",
        "--initial-cluster",
        members,
    ]
}

async fn start_imported(source: &str) -> (Cluster, Oarlock) {
    let mut cluster = Cluster::prepare(1, &[]);
    let oarlock = Oarlock::new(&cluster.endpoints());
    let moved = file_of(&cluster, "moved.oar");
    oarlock.text(&["etcd", "import", source, "--to", &moved]);
    oarlock.text(&continuing(&cluster, &moved, &file_of(&cluster, "n1")));

    cluster.members[0].start();
    assert_eq!(oarlock.retry(&["--user", "app:secret", "get", "/app/config"]).await.trim(), "3");
    (cluster, oarlock)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn each_version_moves_there_and_back_without_a_difference() {
    for source in ["3.4", "3.5", "3.6"].map(kept_snapshot) {
        let (cluster, oarlock) = start_imported(&source).await;
        let compared = oarlock.json(&as_root(&["etcd", "verify", &source]));
        assert_eq!(
            (compared["keys"].as_u64(), compared["events"].as_u64()),
            (Some(4), Some(7)),
            "{compared}"
        );

        let [saved, exported] = ["back.oar", "back.db"].map(|name| file_of(&cluster, name));
        oarlock.text(&as_root(&["put", "/app/later", "1"]));
        oarlock.fails(4, &as_root(&["etcd", "verify", &source]));
        oarlock.text(&as_root(&["etcd", "freeze", "--oarlock"]));
        oarlock.text(&as_root(&["snapshot", "save", &saved]));
        oarlock.text(&["etcd", "export", &saved, "--to", &exported]);
        assert_eq!(oarlock.json(&as_root(&["etcd", "verify", &exported]))["keys"], 5);

        let refused = oarlock.fails(2, &continuing(&cluster, &saved, &file_of(&cluster, "again")));
        assert!(refused.contains("Restore a backup without that flag"), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_imported_permission_grants_no_lock_and_etcds_api_revokes_it() {
    let (cluster, oarlock) = start_imported(&kept_snapshot("3.6")).await;
    oarlock.fails(5, &["--user", "app:secret", "lock", "/app/lock", "--", "true"]);

    let mut auth = AuthClient::new(cluster.members[0].channel().await.expect("it serves"));
    let login = auth.authenticate(AuthenticateRequest { name: "root".into(), password: "root".into() }).await;
    let revoke = AuthRoleRevokePermissionRequest {
        role: "app".into(),
        key: "/app/".into(),
        range_end: "/app0".into(),
    };
    let mut request = tonic::Request::new(revoke);
    request
        .metadata_mut()
        .insert("token", login.expect("the password works").into_inner().token.parse().expect("ASCII"));
    auth.role_revoke_permission(request).await.expect("it is revoked");
    oarlock.fails(5, &["--user", "app:secret", "get", "/app/config"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_export_drops_nothing_unless_it_is_told_to() {
    let (cluster, oarlock) = start_imported(&kept_snapshot("3.6")).await;
    let [saved, exported] = ["back.oar", "back.db"].map(|name| file_of(&cluster, name));
    oarlock.text(&as_root(&["auth", "grant-role", "app", "operator"]));
    let program = oarlock_test_cluster::binary("oarlock").display().to_string();
    let save = [&["lock", "held", "--", &program], &as_root(&["snapshot", "save", &saved])[..]].concat();
    oarlock.text(&as_root(&save));

    let refused = oarlock.fails(4, &["etcd", "export", &saved, "--to", &exported]);
    for named in ["locks and elections: 1", "sessions that are no leases: 1", "built-in role operator"] {
        assert!(refused.contains(named), "{refused}");
    }
    oarlock.text(&["etcd", "export", &saved, "--to", &exported, "--drop-unsupported"]);
    let read_back = oarlock.json(&["etcd", "import", &exported, "--dry-run"]);
    assert_eq!((read_back["keys"].as_u64(), read_back["leases"].as_u64()), (Some(4), Some(1)), "{read_back}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_export_of_the_present_freeze_passes_for_the_way_back() {
    let (cluster, oarlock) = start_imported(&kept_snapshot("3.6")).await;
    let [saved, exported] = ["back.oar", "back.db"].map(|name| file_of(&cluster, name));
    let freeze = as_root(&["etcd", "freeze", "--oarlock"]);
    let verify = as_root(&["etcd", "verify", &exported, "--way-back"]);
    oarlock.text(&freeze);
    oarlock.text(&as_root(&["snapshot", "save", &saved]));
    oarlock.text(&["etcd", "export", &saved, "--to", &exported]);
    oarlock.text(&verify);

    // The export's mark is in another directory.
    assert!(oarlock.fails(4, &[&freeze[..], &["--undo"]].concat()).contains("stays frozen"));

    // The first two changes take no revision.
    for (change, reason) in [
        (&["auth", "add", "late", "--no-password"][..], "differences"),
        (&["auth", "remove", "late"], "differences"),
        (&["put", "/app/later", "1"], "but Oarlock is frozen at revision"),
    ] {
        oarlock.text(&[&freeze[..], &["--undo", "--force"]].concat());
        assert!(oarlock.fails(4, &verify).contains("not frozen"));
        oarlock.text(&as_root(change));
        oarlock.text(&freeze);
        let refused = oarlock.fails(4, &verify);
        assert!(refused.contains(reason), "{refused}");
    }

    // No other file passes for that of `follow`, whatever etcd would say.
    for file in [&saved, &file_of(&cluster, "moved.oar")] {
        let refused =
            oarlock.fails(4, &["etcd", "follow", "--etcd-endpoints", &cluster.endpoints()[0], "--to", file]);
        assert!(refused.contains("has not written it"), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcds_clients_cannot_end_the_freeze_and_are_not_told_of_corruption() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.retry(&["etcd", "freeze", "--oarlock"]).await;
    let channel = cluster.members[0].channel().await.expect("it serves");

    let mut maintenance = MaintenanceClient::new(channel.clone());
    let listed = maintenance.alarm(AlarmRequest::default()).await.expect("listed").into_inner().alarms[0];
    let disarm = AlarmRequest {
        action: AlarmAction::Deactivate.into(),
        member_id: listed.member_id,
        alarm: listed.alarm,
    };
    let refused = maintenance.alarm(disarm).await.expect_err("only --undo ends the freeze");
    assert!(refused.message().contains("--undo"), "{refused}");

    let put = PutRequest { key: "k".into(), ..Default::default() };
    let refused = KvClient::new(channel).put(put).await.expect_err("it is still frozen");
    assert_eq!(refused.code(), tonic::Code::Unavailable, "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn no_lease_expires_while_the_cluster_is_frozen() {
    let cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let exists = || oarlock.text(&["ls", "/"]).contains("/brief");

    // On a busy machine, the lease may end before the freeze.
    eventually_blocking("the lease is frozen", || {
        oarlock.text(&["etcd", "freeze", "--oarlock", "--undo"]);
        oarlock.text(&["put", "/brief", "1", "--ttl", "2s"]);
        oarlock.text(&["etcd", "freeze", "--oarlock"]);
        exists()
    });
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!(exists());

    oarlock.text(&["etcd", "freeze", "--oarlock", "--undo"]);
    eventually_blocking("the lease expires", || !exists());
}
