//! Tests that many watch streams and one large value leave a member within its memory limit.

use futures::{StreamExt, stream};
use oarlock_proto::etcd::etcdserverpb::watch_request::RequestUnion;
use oarlock_proto::etcd::etcdserverpb::{self as pb, kv_client::KvClient, watch_client::WatchClient};
use oarlock_test_cluster::Cluster;

const STREAMS: usize = 400;
const VALUE_BYTES: usize = 1 << 20;

fn peak_mebibytes(cluster: &Cluster) -> usize {
    let pid = cluster.members[0].pid().expect("the member runs");
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process exists");
    let peak = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    peak.and_then(|kibibytes| kibibytes.parse::<usize>().ok()).expect("a number") >> 10
}

#[tokio::test]
#[ignore = "takes long"]
async fn streams_take_turns_with_a_large_event_and_keep_none_of_it() {
    let cluster = Cluster::start(1, &["--memory-limit-bytes", "256MiB"]).await;
    let channel = cluster.members[0].channel().await.expect("the member serves");
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut streams = Vec::new();
    for _ in 0..STREAMS {
        let opened = WatchClient::new(channel.clone()).watch(stream::iter([request.clone()])).await;
        let mut responses = opened.expect("a stream").into_inner();
        assert!(responses.message().await.expect("no error").expect("a response").created);
        streams.push(responses);
    }

    let before = peak_mebibytes(&cluster);
    let put = pb::PutRequest { key: "k".into(), value: vec![7; VALUE_BYTES].into(), ..Default::default() };
    let mut kv = KvClient::new(channel);
    let read_all = stream::iter(&mut streams).for_each_concurrent(None, |responses| async {
        let response = responses.message().await.expect("no error").expect("a response");
        assert_eq!(response.events[0].kv.as_ref().expect("a record").value.len(), VALUE_BYTES);
    });
    let (written, ()) = tokio::join!(kv.put(put), read_all);
    written.expect("the put succeeds");

    let growth = peak_mebibytes(&cluster) - before;
    assert!(growth < 128, "the member grew by {growth} MiB");
}
