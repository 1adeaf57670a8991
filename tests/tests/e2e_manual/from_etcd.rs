//! Follows `docs/from-etcd.md` from a real etcd to the recommended installation, and back.

use oarlock_tests::installation::{Installation, scratch};

/// The page that describes the migration.
pub const MIGRATION_PAGE: &str = "docs/from-etcd.md";

#[test]
#[ignore = "needs user namespaces"]
fn a_running_etcd_moves_to_the_installation_and_back() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start_cluster(scratch.path()) else { return };
    if installation.run("type -P etcd etcdctl etcdutl").code != Some(0) {
        return oarlock_skip::skip("etcdctl", "etcd, etcdctl or etcdutl is not installed");
    }
    installation
        .succeeds("etcd --data-dir etcd-data --unsafe-no-fsync >etcd.log 2>&1 & echo kill -9 $! >stop-etcd");
    installation.succeeds("echo 'echo $1 >>routes' >route");
    installation.succeeds(
        "echo 'etcdutl snapshot restore $1 --data-dir etcd-back --initial-cluster-token back || exit
        etcd --data-dir etcd-back --unsafe-no-fsync >etcd.log 2>&1 &' >start-etcd",
    );
    installation.succeeds("echo 'cat etcd-data/member/wal/*.wal' >etcd-wal");
    installation.succeeds("chmod +x stop-etcd route start-etcd etcd-wal");
    installation.wait_for("etcdctl put /app/limit 100", |_| true);
    for heading in ["Rehearse", "Prepare", "Follow etcd"] {
        installation.follow_page(MIGRATION_PAGE, heading);
    }

    // These changes come after the snapshot.
    installation.succeeds("etcdctl put /app/leader a --lease $(etcdctl lease grant 900 | cut -d ' ' -f 2)");
    installation.succeeds("etcdctl put /app/limit 200");
    installation.wait_for("oarlock get /app/limit", |value| value == "200\n");
    let read = "etcdctl get /app/ --prefix -w fields | grep -vE 'ID|Term'";
    let before = installation.succeeds(read);

    let at_oarlock = "etcdctl --endpoints https://10.0.0.1:2379 --cacert prod/ca.crt --cert prod/user-me.crt --key prod/user-me.key";
    let refused = installation.run(&format!("{at_oarlock} put /app/limit 0"));
    assert!(refused.code != Some(0) && refused.printed.contains("follows etcd"), "{}", refused.printed);

    let mistyped =
        installation.run("oarlock etcd switch \"${etcd[@]}\" --route ./route --stop-etcd ./stop-ectd");
    assert!(mistyped.printed.contains("etcd takes writes again"), "{}", mistyped.printed);

    installation.follow_page(MIGRATION_PAGE, "Switch over");
    assert_eq!(installation.succeeds(&read.replace("etcdctl", at_oarlock)), before);
    assert_eq!(installation.run("oarlock etcd cancel \"${etcd[@]}\"").code, Some(4));
    installation.succeeds("oarlock put /app/limit 300");
    let before = installation.succeeds(&read.replace("etcdctl", at_oarlock));

    installation.follow_page(MIGRATION_PAGE, "Go back");
    assert_eq!(installation.succeeds(read), before);
    assert_eq!(installation.succeeds("cat routes"), "none\netcd\nnone\noarlock\netcd\n");

    // A reboot starts the stale members again. They must not pass for a finished move, even without their alarm.
    installation.succeeds("for m in 1 2 3; do ssh root@10.0.0.$m systemctl start --no-block oarlock; done");
    installation.wait_for("oarlock get /app/limit", |_| true);
    for reason in ["is frozen", "an etcd runs"] {
        for verb in ["switch", "follow --to moved.oar"] {
            let refused = installation.run(&format!("oarlock etcd {verb} \"${{etcd[@]}}\""));
            assert!(refused.code == Some(4) && refused.printed.contains(reason), "{}", refused.printed);
        }
        installation.succeeds("oarlock etcd freeze --oarlock --undo");
    }
}
