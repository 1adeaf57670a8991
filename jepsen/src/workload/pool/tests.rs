//! Tests of the terms that the workload records for its owners, with a real member.

use super::*;
use oarlock_faults::history::History;
use oarlock_test_cluster::{Cluster, PATIENCE, finished};

/// Its owners ask for a token only once, as if they then waited for a write.
const BUSY: PoolSettings = PoolSettings {
    name: "pool",
    shards: 3,
    check_every: Duration::from_secs(3_600),
    write_probability: 0.0,
    answer_probability: 1.0,
};

/// Lets the only member of a pool own all shards, and then end in this way. Returns for each shard whether the history
/// says that its term lasted beyond the beginning of that end.
async fn terms_outlast(end: WorkerEnd) -> Vec<bool> {
    let cluster = Cluster::start(1, &[]).await;
    let history = cluster.directory().join("history");
    let mut context = WorkloadContext::for_test(&history, watch::channel(false).1);
    let journal = context.common.journal.clone();

    let client = Client::builder().connect(cluster.endpoints()).await.unwrap();
    client.pools().create(BUSY.name, Shards::Slots(BUSY.shards), Policy::default()).await.unwrap();
    let session = library::open(&mut context, &client, PATIENCE).await.unwrap();
    let mut member = join(&mut context, &BUSY, &session, "only").await.unwrap();
    let mut owned = OwnedShards::new(&context, &BUSY, client, member.handle(), "only".into(), Arc::default());
    let own_all = async {
        while owned.running.len() < BUSY.shards as usize {
            serve(&mut member, &mut owned, &mut context).await;
        }
    };
    finished("the member owns all shards", own_all).await;
    // The owners' tasks run on this thread, and need one turn for their tokens.
    tokio::time::sleep(Duration::from_millis(10)).await;

    let ends_at = journal.now();
    if end == WorkerEnd::HandOver {
        hand_over(&mut member, &mut owned, &mut context, PATIENCE).await;
    }
    owned.end_all(TenureEnd::Stopped).await;

    journal.flush().unwrap();
    let history = History::read(&history).unwrap();
    let grants = history.operations.iter().filter(|operation| operation.f == "grant");
    grants.map(|grant| grant.output["valid_until"].as_u64().unwrap() > ends_at).collect()
}

#[tokio::test]
async fn only_a_drain_without_a_successor_cuts_the_terms_short() {
    assert_eq!(terms_outlast(WorkerEnd::HandOver).await, [false; 3]);
    assert_eq!(terms_outlast(WorkerEnd::Leave).await, [true; 3]);
}
