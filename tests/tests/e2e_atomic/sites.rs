//! Tests transfers while Oarlock switches over to a second site, loses that site, and fails over to it.

use crate::damage::transfer;
use crate::stage::{CENTS, ROOT, Stage};
use crate::stand;
use oarlock_atomic::{Answer, Coordinator, Error};
use oarlock_client::Client;
use oarlock_client::site::Failover;
use oarlock_test_cluster::{DEFAULT_ELECTIONS, PATIENCE, eventually, wait_for_sites, wait_for_value};
use std::time::Duration;

/// Switches over. A busy machine may leave the site behind for a moment, and the switch is refused then.
async fn switch_over(client: &Client, site: &str) {
    wait_for_value(async || client.switchover(site).await.map(drop), Result::is_ok).await.ok();
}

/// Switches over and back while a transfer is prepared, and again while it is half done.
async fn switchovers_change_nothing(stage: &Stage) {
    for (account, point, site) in [(0, "prepared", "b"), (1, "finished-bank", "main")] {
        let (mut coordinator, _) = stand(stage, &format!("--account={account} --stop={point}")).await;
        switch_over(&stage.client, site).await;
        coordinator.go().await;
        assert_eq!(coordinator.says("answer").await, "committed", "{point}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn no_transfer_ends_half_done_when_sites_change() {
    // A site counts as silent after one election timeout.
    let Some(mut stage) = Stage::open_with(5, &[DEFAULT_ELECTIONS]).await else { return };
    let b = stage.cluster.add_second_site(&stage.client).await;
    switchovers_change_nothing(&stage).await;

    // This coordinator sees nothing that the failover loses, so its session could go on. Its deadline must
    // outlast the failover.
    let (mut survivor, open) = stand(&stage, "--account=2 --stop=prepared --deadline=2m").await;
    stage.client.put("/marker", "").covered().await.expect("both sites serve");
    stage.cluster.members[b].kill();
    // Payments go on without the second site. The failover loses the decisions on these two.
    drop(transfer(&stage, ROOT, 3).await);
    let (mut half, committed) = stand(&stage, "--account=4 --stop=finished-bank").await;
    half.kill().await;
    stage.cluster.members.iter_mut().for_each(oarlock_test_cluster::MemberProcess::kill);
    stage.cluster.members[b].start();
    let url = stage.cluster.members[b].client_url();
    stage.client = Client::builder().deadline(PATIENCE).connect_lazy([&url]).expect("a URL");
    wait_for_sites(&stage.client, &url, "b1 answers", |_| true).await;
    stage.client.failover(Failover::to("b").pause(Duration::ZERO)).await.expect("site b has a majority");

    survivor.go().await;
    let _resolver = stage.resolver(ROOT).await;
    let answer = survivor.says("answer").await;
    assert!(answer.starts_with("undecided"), "{answer}");
    eventually("the branch is committed, as the bank's receipt says", async || {
        !stage.books.in_doubt().await.expect("both serve").contains(&committed)
    })
    .await;
    assert!(stage.books.in_doubt().await.expect("both serve").contains(&open), "nobody may decide {open}");
    let session = stage.client.session().open().await.expect("it serves");
    let refused = Coordinator::new(&session, ROOT).start().await.err();
    assert!(matches!(refused, Some(Error::OtherCluster { .. })), "{refused:?}");

    survivor.kill().await;
    stage.operator(ROOT).confirm_cluster().await.expect("it serves");
    stage.settled().await;
    let moved: Vec<_> = stage.balances().await.iter().map(|balance| balance.moved()).collect();
    assert_eq!(moved, [CENTS, CENTS, 0, CENTS, CENTS].map(Some));
    assert_eq!(stage.outcome(ROOT, &committed).await, Answer::Committed);
    assert_eq!(stage.outcome(ROOT, &open).await, Answer::Aborted);
}
