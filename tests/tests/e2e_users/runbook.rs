//! Tests that the dry run of a runbook names each missing permission, and that the run works when none is missing.

use oarlock_client::registry::Instance;
use oarlock_client::{Client, Credentials};
use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock, free_ports};
use std::path::Path;

const CONDITION: i32 = 4;
const REFUSED: i32 = 5;
const ROOT: &str = "--user=root:root";
const RUNBOOK: &str = "[[step]]\nsite = 'switchover b'\n\
    [[step]]\nrun = 'true'\nneeds_keys = ['/atomic/']\n\
    [[step]]\nnames = { orders = 'b' }\n";
/// An agent's file whose database does not answer. `$PORT` is a port on which nothing listens.
const AGENT: &str = "[[resource]]\nname = 'orders'\nurl = 'postgres://nobody@127.0.0.1:$PORT/orders'\n\
    [[outbox]]\nresource = 'orders'\nto = 'http://127.0.0.1:$PORT/'\nelection = 'orders/outbox'\n[journal]\n";
/// Permissions that the runbook needs, as `auth grant` takes it and as the dry run advises it.
const GRANTS: [&str; 5] = [
    "/oarlock/runs/move",
    "/oarlock/runs/move --kind lock",
    "/atomic/ --prefix",
    "/oarlock/names/orders",
    "/oarlock/services/orders/ --prefix",
];

fn as_root(oarlock: &Oarlock, command: &str) {
    oarlock.text(&[&[ROOT][..], &command.split(' ').collect::<Vec<_>>()].concat());
}

/// Grants one of [`GRANTS`], and no other kind of the same name.
fn grant(oarlock: &Oarlock, right: &str, target: &str) {
    let kind = if target.contains("--kind") { "" } else { " --kind key" };
    as_root(oarlock, &format!("auth grant ops {right} {target}{kind}"));
}

fn run(oarlock: &Oarlock, runbook: &Path, flags: &[&str]) -> CommandOutput {
    let words =
        ["--user=olga:olga", "--timeout=60s", "runbook", "run", runbook.to_str().expect("it is text")];
    oarlock.run(&[&words[..], flags].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_dry_run_names_each_missing_permission() {
    let mut cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let root = Client::builder().credentials(Credentials::password("root", "root"));
    let root = root.connect(cluster.endpoints()).await.expect("it serves");
    cluster.add_second_site(&root).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    super::sites::add_users(&Oarlock::new(&cluster.endpoints()[..1]), &[]);
    as_root(&oarlock, "auth add-role ops");
    GRANTS.iter().for_each(|target| grant(&oarlock, "readwrite", target));
    as_root(&oarlock, "auth grant-role olga ops");
    let entrance = root.registry().register("orders", "b-1", Instance::new("127.0.0.9", 80));
    let _entrance = entrance.target("b").start().await.expect("root may");
    let runbook = cluster.directory().join("move.toml");
    std::fs::write(&runbook, RUNBOOK).expect("the directory is ours");

    for target in GRANTS {
        grant(&oarlock, "read", target);
        let refusal = run(&oarlock, &runbook, &["--dry-run"]);
        assert!(refusal.code == CONDITION && refusal.err.contains("olga may not write"), "{refusal:?}");
        assert!(
            refusal.err.ends_with(&format!("oarlock auth grant ROLE readwrite {target}\n")),
            "{refusal:?}"
        );
        grant(&oarlock, "write", target);
        let refusal = run(&oarlock, &runbook, &["--dry-run"]);
        // The role `operator` may see all locks.
        assert_eq!(refusal.code == 0, target.ends_with("lock"), "{target}: {refusal:?}");
        assert!([0, CONDITION, REFUSED].contains(&refusal.code), "{refusal:?}");
        grant(&oarlock, "readwrite", target);
    }
    as_root(&oarlock, "auth revoke-role olga operator");
    let refusal = run(&oarlock, &runbook, &["--dry-run"]);
    assert!(
        refusal.code == CONDITION && refusal.err.contains("auth grant-role olga operator"),
        "{refusal:?}"
    );
    as_root(&oarlock, "auth grant-role olga operator");

    std::fs::write(&runbook, format!("{RUNBOOK}[[step]]\njournal = 'reconcile'\n")).expect("it is ours");
    let agent = AGENT.replace("$PORT", &free_ports(1)[0].to_string());
    std::fs::write(cluster.directory().join("agent.toml"), agent).expect("it is ours");
    let refusal = run(&oarlock, &runbook, &["--dry-run"]).err;
    for cause in
        ["read /journal/marks/ --prefix", "readwrite orders/outbox --kind election", "the database orders"]
    {
        assert!(refusal.contains(cause), "{cause}: {refusal}");
    }

    std::fs::write(&runbook, RUNBOOK).expect("it is ours");
    for flags in [&["--dry-run"][..], &[]] {
        let passed = run(&oarlock, &runbook, flags);
        assert!(passed.code == 0 && !passed.err.contains("warning"), "{passed:?}");
    }
    assert_eq!(root.registry().name("orders").await.expect("root may").target.as_deref(), Some("b"));
}
