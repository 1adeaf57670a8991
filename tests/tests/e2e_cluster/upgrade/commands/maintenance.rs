//! Commands that inspect the cluster, manage its users, and back it up.

use super::HeldLevelOperator;
use std::process::Command;

/// Exit code of a comparison that finds differences.
const DIFFERENT: i32 = 4;

pub async fn inspect(operator: &mut HeldLevelOperator) {
    operator.run_all(&["status", "upgrade hold", "monitor status"]);
    operator.retry("doctor").await;
    operator.run("bench mixed --duration 200ms --warm-up 0 --clients 2 --keys 10");
}

pub fn manage_users(operator: &mut HeldLevelOperator) {
    operator.run_all(&[
        "auth disable",
        "auth enable",
        "auth status",
        "auth add-role ci",
        "auth grant ci readwrite /ci/ --prefix",
        "auth add runner --new-password-file password",
        "auth password runner --new-password-file password",
        "auth grant-role runner ci",
        "auth users",
        "auth roles",
        "auth explain runner /ci/1",
        "auth rotate",
        "auth token --user runner --password-file password",
        "quota set prefix /ci/ --keys 10",
        "quota set user runner --sessions 10",
        "quota set znodes /ci --keys 10",
        "quota ls",
        "quota remove user runner",
        "auth revoke-role runner ci",
        "auth revoke ci /ci/ --prefix",
        "auth remove runner",
        "auth remove-role ci",
    ]);
}

pub async fn back_up(operator: &mut HeldLevelOperator) {
    let archiver = operator.start("archive run --to archive --file-every 100ms");
    operator.run_all(&["snapshot save backup.oar", "snapshot check backup.oar"]);
    operator.retry("archive status archive").await;
    drop(archiver);

    let founders = operator.cluster.members[0].options.initial_cluster.clone();
    operator.run(&format!(
        "snapshot restore backup.oar --data-dir restored --name n1 --initial-cluster {founders}"
    ));
    let index = operator.json("snapshot check backup.oar")["index"].as_u64().expect("an index");
    operator.run(&format!("snapshot salvage restored --before-index {}", index + 1));
    operator.run_all(&["archive check archive --deep", "compact"]);
}

/// Exports the backup, and freezes and thaws the cluster.
pub fn export_for_other_servers(operator: &mut HeldLevelOperator) {
    operator.run("etcd export backup.oar --to etcd.db --drop-unsupported");
    operator.run_all(&["etcd freeze --oarlock", "etcd freeze --oarlock --undo"]);
    operator.run("zookeeper export backup.oar --to zookeeper-back --drop-unsupported");
    operator.run_all(&["zookeeper freeze", "zookeeper freeze --undo"]);
}

/// Compares the cluster with an ensemble that was never imported.
pub fn compare_with_zookeeper(operator: &mut HeldLevelOperator) {
    let files = oarlock_tests::root().join("tests/tests/e2e_cluster/zookeeper/files/3.9.5.tar.gz");
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(files).arg("--no-same-owner").current_dir(operator.cluster.directory());
    assert!(unpack.status().expect("tar is installed").success());

    let verify = format!("zookeeper verify zk1 --secure --server {}", operator.zookeeper_address);
    let differences = operator.run_expecting(DIFFERENT, &verify);
    assert!(differences.contains("missing"), "{differences}");
}
