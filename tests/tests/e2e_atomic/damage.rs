//! Checks that damage which no protocol can repair is reported: branches that an operator has finished by hand, and
//! databases and clusters that were restored from an old copy.

use crate::program::Program;
use crate::stage::{CENTS, FORGETFUL, ROOT, Stage, words};
use crate::stand;
use oarlock_atomic::{Answer, Error};
use oarlock_client::Client;
use oarlock_test_cluster::{Oarlock, PATIENCE, eventually, wait_for_value};
use std::time::Duration;
use tokio::task::block_in_place;

/// Waits until `count` damaged branches are recorded, and returns them as `ID RESOURCE`.
async fn damage(stage: &Stage, root: &str, count: usize) -> Vec<String> {
    let operator = stage.operator(root);
    let read = async || -> Vec<String> {
        let damage = operator.damage().await.expect("Oarlock serves");
        damage.iter().map(|one| format!("{} {}", one.id, one.resource)).collect()
    };
    wait_for_value(read, |damage| damage.len() >= count).await
}

pub async fn transfer(stage: &Stage, root: &str, account: i32) -> (Program, String) {
    let further = words(&format!("--account={account} --cents={CENTS}"));
    let mut program = stage.program("coordinate", root, &further);
    program.says("ready").await;
    program.go().await;
    let id = program.says("began").await;
    assert_eq!(program.says("answer").await, "committed");
    (program, id)
}

/// An operator rolls back a branch although the commit was decided.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn a_branch_that_was_ended_by_hand_is_told_by_name() {
    let Some(stage) = Stage::open(2).await else { return };
    let mut ids = Vec::new();
    for (account, name) in [(0, "bank"), (1, "shop")] {
        let (mut coordinator, id) = stand(&stage, &format!("--account={account} --stop=decided")).await;
        if name == "shop" {
            // As long as the connection of a branch exists, MariaDB lets no other connection finish the branch.
            coordinator.kill().await;
        }
        wait_for_value(async || stage.books.roll_back(name, &id).await, Result::is_ok).await.ok();
        if name == "bank" {
            coordinator.go().await;
            coordinator.says("answer").await;
            coordinator.kill().await;
        }
        ids.push(format!("{id} {name}"));
    }
    // A resolver checks all branches before it forgets a decision, which happens soon here.
    let mut resolver = stage.program("resolve", ROOT, &words("--forget-after=2s"));
    resolver.says("resolving").await;
    assert_eq!(damage(&stage, ROOT, 2).await, ids);
    stage.settled().await;
    let operator = stage.operator(ROOT);
    let id = ids[0].split(' ').next().and_then(|id| id.parse().ok()).expect("it was made of an id");
    assert!(operator.acknowledge(id, "bank").await.expect("Oarlock serves"));
    assert_eq!(damage(&stage, ROOT, 1).await, ids[1..]);
}

/// PostgreSQL is restored from a copy in which one transfer is missing, and the branch of another one is still
/// prepared.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn a_database_from_an_old_copy_lacks_what_is_told_by_name() {
    let Some(mut stage) = Stage::open(2).await else { return };
    let (mut coordinator, again) = stand(&stage, "--account=0 --stop=decided").await;
    let copy = block_in_place(|| stage.bank.copy());
    coordinator.go().await;
    coordinator.says("answer").await;
    let resolvers = [stage.resolver(ROOT).await, stage.resolver(FORGETFUL).await];
    stage.settled().await;
    let (_living, lost) = transfer(&stage, FORGETFUL, 1).await;
    forgotten(&stage, &lost).await;
    drop(resolvers);
    block_in_place(|| stage.bank.restore(&copy));

    let _resolver = stage.resolver(ROOT).await;
    stage.settled().await;
    let balances = stage.books.balances().await.expect("both serve");
    assert_eq!(balances[0].moved(), Some(CENTS), "{again} is prepared again, and committed again");
    assert_eq!(balances[1].moved(), None, "half of {lost} is gone for good");
    let report = stage.operator(FORGETFUL).compare().await.expect("Oarlock serves");
    report.events.iter().for_each(|event| println!("{event}"));
    assert_eq!(damage(&stage, FORGETFUL, 1).await, [format!("{lost} bank")]);
}

/// Waits until the decision is forgotten, so that only receipts prove that the transaction happened.
async fn forgotten(stage: &Stage, id: &str) {
    let (operator, id) = (stage.operator(FORGETFUL), id.parse().expect("the program tells ids"));
    eventually(&format!("{id} is forgotten"), async || {
        operator.show(id).await.expect("Oarlock serves").decision.is_none()
    })
    .await;
}

/// A cluster that was restored from a backup lacks recent decisions, so it must not assume that transactions were
/// aborted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn a_restored_cluster_presumes_nothing() {
    let Some(mut stage) = Stage::open(3).await else { return };
    // This creates the root before the backup is made.
    drop(transfer(&stage, ROOT, 2).await);
    let oarlock = Oarlock::new(&stage.cluster.endpoints());
    let backup = stage.cluster.directory().join("backup.oar").to_string_lossy().into_owned();
    oarlock.text(&["snapshot", "save", &backup]);
    let (mut half, committed) = stand(&stage, "--account=0 --stop=finished-bank").await;
    let (mut none, open) = stand(&stage, "--account=1 --stop=prepared").await;
    half.kill().await;
    none.kill().await;
    restore(&mut stage, &oarlock, &backup).await;

    let _resolver = stage.resolver(ROOT).await;
    eventually("the branch is committed, as the bank's receipt says", async || {
        !stage.books.in_doubt().await.expect("both serve").contains(&committed)
    })
    .await;
    // Wait for longer than an undamaged cluster does before it assumes that the transaction was aborted.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let left = stage.books.in_doubt().await.expect("both serve");
    assert!(left.contains(&open) && left.len() == 1, "nobody knows about {open}: {left:?}");
    let session = stage.client.session().open().await.expect("it serves");
    let refused = oarlock_atomic::Coordinator::new(&session, ROOT).start().await.err();
    assert!(matches!(refused, Some(Error::OtherCluster { .. })), "{refused:?}");

    stage.operator(ROOT).confirm_cluster().await.expect("it serves");
    stage.settled().await;
    let balances = stage.balances().await;
    assert_eq!((balances[0].moved(), balances[1].moved()), (Some(CENTS), Some(0)));
    assert_eq!(stage.outcome(ROOT, &committed).await, Answer::Committed);
    assert_eq!(stage.outcome(ROOT, &open).await, Answer::Aborted);
}

/// Stops all members, and starts new ones from the backup at the same addresses.
async fn restore(stage: &mut Stage, oarlock: &Oarlock, backup: &str) {
    for member in &mut stage.cluster.members {
        member.kill();
        let place = member.options.data_dir.with_file_name(format!("{}-restored", member.name()));
        let directory = place.to_string_lossy().into_owned();
        let into = ["snapshot", "restore", backup, "--data-dir", &directory, "--name", member.name()];
        let cluster = member.options.initial_cluster.clone();
        let flags = ["--initial-cluster", &cluster, "--initial-cluster-token", "restored"];
        oarlock.text(&[&into[..], &flags].concat());
        (member.options.data_dir, member.options.initial_token) = (place, "restored".into());
    }
    stage.cluster.members.iter_mut().for_each(oarlock_test_cluster::MemberProcess::start);
    stage.cluster.wait_ready().await;
    stage.client = Client::builder()
        .deadline(PATIENCE)
        .connect(stage.cluster.endpoints())
        .await
        .expect("the cluster serves");
}
