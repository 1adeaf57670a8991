//! `Leaders.FollowLeader`.

use super::{RawClient, start};
use oarlock_proto::v1::{self, leaders_client::LeadersClient, object_kind::Kind};
use oarlock_test_cluster::finished;
use tonic::Streaming;

async fn follow(client: &RawClient, after: u64) -> Streaming<v1::LeaderStates> {
    let request = v1::FollowLeaderRequest { name: "boss".into(), after };
    LeadersClient::new(client.channel.clone()).follow_leader(request).await.expect("a stream").into_inner()
}

async fn next(stream: &mut Streaming<v1::LeaderStates>) -> v1::LeaderStates {
    finished("a message comes", stream.message()).await.expect("no error").expect("no end")
}

/// Returns the tokens and values of the next leaders.
async fn leaders(stream: &mut Streaming<v1::LeaderStates>, count: usize) -> Vec<(u64, String)> {
    let mut leaders = Vec::new();
    while leaders.len() < count {
        leaders.extend(next(stream).await.leaders);
    }
    leaders
        .into_iter()
        .map(|leader| (leader.token, String::from_utf8_lossy(&leader.value).into_owned()))
        .collect()
}

#[tokio::test]
async fn the_stream_has_every_leader_and_vacancy_and_can_be_resumed() {
    let (cluster, client) = start(1).await;
    client.acquire("boss of others", Kind::Election, "other").await;
    let mut stream = follow(&client, 0).await;
    let first = next(&mut stream).await;
    assert_eq!(first.leaders, [v1::LeaderState::default()]);
    let vacant_at = first.header.expect("a header").revision;

    let token = client.acquire("boss", Kind::Election, "one").await;
    assert_eq!(leaders(&mut follow(&client, 0).await, 1).await, [(token, "one".to_owned())]);
    let held = Some(client.held("boss", token));
    client.call(v1::ProclaimRequest { held, metadata: "two".into(), options: None }).await;
    client.release("boss", token).await;
    let changes = [(token, "one".to_owned()), (token, "two".to_owned()), (0, String::new())];
    assert_eq!(leaders(&mut stream, 3).await, changes);
    assert_eq!(leaders(&mut follow(&client, vacant_at).await, 3).await, changes);
    assert_eq!(next(&mut stream).await.leaders, [], "a heartbeat");

    let token = client.acquire("boss", Kind::Election, "three").await;
    cluster.compact(0).await;
    assert_eq!(leaders(&mut follow(&client, vacant_at).await, 1).await, [(token, "three".to_owned())]);
}
