//! `Queues`: order, attempts, pauses, and calls that are repeated or arrive late.

use super::{RawClient, bytes, once, start};
use oarlock_proto::v1::finish_item_request::{Complete, Fail, How, Reject};
use oarlock_proto::v1::{self, ErrorCode};
use oarlock_test_cluster::{finished, stays_pending};
use std::collections::BTreeSet;
use std::time::Duration;

const PATH: &str = "/q";
const HOUR_MS: u64 = 3_600_000;

pub(super) fn item(payload: &str) -> v1::PutItemRequest {
    v1::PutItemRequest { path: PATH.into(), payload: bytes(payload), options: once(), ..Default::default() }
}

pub(super) fn wait(wait_ms: u32) -> v1::WaitForItemRequest {
    v1::WaitForItemRequest { path: PATH.into(), wait_ms }
}

pub(super) fn finish(item: &v1::ClaimedItem, how: How) -> v1::FinishItemRequest {
    v1::FinishItemRequest {
        path: PATH.into(),
        id: item.id.clone(),
        token: item.token,
        how: Some(how),
        options: once(),
    }
}

pub(super) fn complete(item: &v1::ClaimedItem) -> v1::FinishItemRequest {
    finish(item, How::Complete(Complete::default()))
}

fn fail(item: &v1::ClaimedItem, pause_ms: u64) -> v1::FinishItemRequest {
    finish(item, How::Fail(Fail { reason: "no".into(), pause_ms, attempts: 2 }))
}

impl RawClient {
    pub(super) fn claim_request(&self) -> v1::ClaimItemRequest {
        let mark = format!("worker {:016x}", rand::random::<u64>());
        v1::ClaimItemRequest {
            path: PATH.into(),
            session: self.session,
            mark,
            attempts: 2,
            options: once(),
            abandon: false,
        }
    }

    /// Claims an item if one is free.
    async fn try_claim(&self) -> Option<v1::ClaimedItem> {
        loop {
            let response = self.call(self.claim_request()).await;
            if !response.contended {
                return response.item;
            }
        }
    }

    async fn claim(&self) -> v1::ClaimedItem {
        self.try_claim().await.expect("an item is free")
    }
}

#[tokio::test]
async fn items_come_by_priority_and_age_and_are_completed_with_their_results() {
    let (_cluster, client) = start(1).await;
    let id = client.call(item("first")).await.id;
    assert_eq!(client.text(&format!("/q/items/{id}")).await.as_deref(), Some("first"));
    client.call(item("second")).await;
    client.call(v1::PutItemRequest { priority: Some(0), path: "/q//".into(), ..item("urgent") }).await;
    assert_eq!(
        client.refused(v1::PutItemRequest { priority: Some(256), ..item("") }).await,
        ErrorCode::InvalidArgument
    );

    for expected in ["urgent", "first", "second"] {
        let claimed = client.claim().await;
        assert_eq!((&claimed.payload[..], claimed.attempt), (expected.as_bytes(), 1));
        let count = v1::Update { key: "/done".into(), how: Some(v1::update::How::Add(1)) };
        let ops = vec![v1::Op { op: Some(v1::op::Op::Update(count)) }];
        let request = finish(&claimed, How::Complete(Complete { ops }));
        client.call(request.clone()).await;
        assert!(client.call(request).await.header.expect("a header").repeated);
        assert_eq!(client.refused(complete(&claimed)).await, ErrorCode::Fenced);
    }
    assert_eq!(client.text("/done").await.as_deref(), Some("3"));
    let range = Some(v1::KeyRange { key: "/q/".into(), range_end: "/q0".into() });
    assert_eq!(client.call(v1::RangeRequest { range, ..Default::default() }).await.records, []);
}

#[tokio::test]
async fn repeated_calls_return_their_first_results() {
    let (_cluster, client) = start(1).await;
    for delay_ms in [0, HOUR_MS] {
        let put = v1::PutItemRequest { delay_ms, ..item("only") };
        let id = client.call(put.clone()).await.id;
        assert!(!id.is_empty() && client.call(put).await.id == id);
    }

    // The repetition finds nothing free at first, and then another item.
    let claim = client.claim_request();
    let claimed = client.call(claim.clone()).await.item.expect("an item");
    assert_eq!(client.call(claim.clone()).await.item.as_ref(), Some(&claimed));
    client.call(item("other")).await;
    assert_eq!(client.call(claim.clone()).await.item.as_ref(), Some(&claimed));

    // The first failure is not the last, although the keys say so when it is repeated.
    let first_failure = fail(&claimed, 0);
    assert!(!client.call(first_failure.clone()).await.dead);
    assert_eq!(client.call(claim).await.item, None);
    let last_failure = fail(&client.claim().await, 0);
    assert!(!client.call(first_failure).await.dead);
    assert!(client.call(last_failure.clone()).await.dead && client.call(last_failure).await.dead);
    assert_eq!(client.text(&format!("/q/dead/{}", claimed.id)).await.as_deref(), Some("only"));
}

#[tokio::test]
async fn a_late_copy_of_a_claim_takes_nothing() {
    let (_cluster, client) = start(1).await;
    let answered = client.claim_request();
    assert_eq!(client.call(answered.clone()).await.item, None);
    client.call(item("one")).await;

    let never_sent = client.claim_request();
    let executed = client.claim_request();
    assert!(client.call(executed.clone()).await.item.is_some());
    for request in [&never_sent, &executed] {
        client.call(v1::ClaimItemRequest { abandon: true, ..request.clone() }).await;
    }
    for late in [answered, never_sent, executed] {
        assert_eq!(client.call(late).await.item, None);
    }
    assert_eq!(client.claim().await.attempt, 1);
}

#[tokio::test]
async fn attempts_count_deaths_but_no_releases() {
    let (_cluster, client) = start(1).await;
    let id = client.call(item("poison")).await.id;
    client.call(finish(&client.claim().await, How::Release(true))).await;
    for attempt in 1..=2 {
        let worker = client.with_new_session(600_000).await;
        let claimed = worker.claim().await;
        assert_eq!(claimed.attempt, attempt);
        worker.close_session().await;
        assert_eq!(client.refused(complete(&claimed)).await, ErrorCode::Fenced);
    }

    client.call(item("next")).await;
    let next = client.claim().await;
    assert_eq!(next.payload, "next");
    assert_eq!(
        client.text(&format!("/q/reasons/{id}")).await.as_deref(),
        Some("its worker died in attempt 2")
    );

    let reason = format!("x{}", "ü".repeat(4096));
    assert!(client.call(finish(&next, How::Reject(Reject { reason }))).await.dead);
    assert_eq!(client.text(&format!("/q/reasons/{}", next.id)).await.expect("a reason").len(), 4095);
}

#[tokio::test]
async fn a_wait_ends_when_an_item_becomes_free_in_any_way() {
    let (_cluster, client) = start(1).await;
    let expect_item = async |what: &str| {
        finished(what, async { while !client.call(wait(0)).await.ready {} }).await;
        client.claim().await
    };
    assert!(!client.call(wait(50)).await.ready);

    client.call(v1::PutItemRequest { delay_ms: 300, ..item("delayed") }).await;
    let claimed = expect_item("the delay is over").await;
    client.call(fail(&claimed, 300)).await;
    client.call(complete(&expect_item("the pause is over").await)).await;

    let worker = client.with_new_session(600_000).await;
    client.call(item("orphan")).await;
    worker.claim().await;
    let mut waiting = Box::pin(client.call(wait(0)));
    assert!(stays_pending(Duration::from_millis(200), &mut waiting).await);
    worker.close_session().await;
    assert!(waiting.await.ready);
}

#[tokio::test]
async fn an_item_is_offered_again_if_the_woken_worker_does_not_claim_it() {
    let (_cluster, client) = start(1).await;
    let mut waiting = Box::pin(futures::future::join_all([(); 2].map(|()| client.call(wait(0)))));
    assert!(stays_pending(Duration::from_millis(200), &mut waiting).await);
    client.call(item("one")).await;
    assert!(waiting.await.iter().all(|response| response.ready));
}

/// More items than a page has are claimed or paused, by workers that collide at all members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_item_goes_to_one_worker_and_its_pause_holds() {
    const ITEMS: usize = 300;
    let (cluster, client) = start(3).await;
    futures::future::join_all((0..ITEMS).map(|_| client.call(item("")))).await;

    let work = async |number: usize| {
        let worker = RawClient::to(&cluster.members[number % 3]).await;
        let mut ids = Vec::new();
        while let Some(claimed) = worker.try_claim().await {
            assert_eq!(claimed.attempt, 1);
            if rand::random() {
                worker.call(fail(&claimed, HOUR_MS)).await;
            }
            ids.push(claimed.id);
        }
        ids
    };
    let ids = futures::future::join_all((0..12).map(work)).await.concat();
    assert_eq!((ids.len(), ids.iter().collect::<BTreeSet<_>>().len()), (ITEMS, ITEMS));
    assert!(!client.call(wait(100)).await.ready);
}
