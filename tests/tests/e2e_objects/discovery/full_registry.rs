//! Tests a registry that does not fit into its share of a member's memory.

use super::{dig, get, names, put, until_dns, wait_for_response, with_dns};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use oarlock_test_cluster::{Oarlock, wait_for_value};
use serde_json::{Map, json};

#[tokio::test]
#[ignore = "takes long"]
async fn only_the_service_that_leaks_fails_until_it_is_cleaned_up() {
    let (cluster, ports) = with_dns(1, &["--memory-limit-bytes", "201326592"]).await;
    let (member, port) = (&cluster.members[0], ports[0]);
    let small = json!({ "address": "10.0.0.1", "port": 80, "ttl": "10m" });
    let mut large = small.clone();
    large["metadata"] = Map::from_iter((0..50).map(|n| (format!("k{n}"), "v".repeat(1_000).into()))).into();
    put(member, "/web/a", small.clone()).await.is(201);
    for number in 0..260 {
        put(member, &format!("/leak/old-{number}"), large.clone()).await.is(201);
    }
    put(member, "/leak/last", large).await.is(201);

    wait_for_value(async || get(member, "/leak").await.status, |status| *status == 503).await;
    let (reply, _) = dig(port, "leak.service.oarlock.", RecordType::A).await;
    assert_eq!(reply.metadata.response_code, ResponseCode::ServFail);
    put(member, "/web/b", small).await.is(201);
    wait_for_response(member, "/web?order=name", |answer| names(answer) == ["a", "b"]).await;

    // The last instance has found no room, so only a new read of the registry can show it.
    Oarlock::new(&cluster.endpoints()).retry(&["delete", "--prefix", "/oarlock/services/leak/old-"]).await;
    wait_for_response(member, "/leak", |answer| names(answer) == ["last"]).await;
    until_dns(port, "leak.service.oarlock.", RecordType::A, &["10.0.0.1"]).await;
}
