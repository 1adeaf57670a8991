//! Tests writes of different kinds and APIs that a client has given the same idempotency key.

use futures::{StreamExt, stream};
use oarlock_proto::etcd::etcdserverpb as etcd;
use oarlock_proto::v1;
use oarlock_test_cluster::Cluster;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

const KINDS: [&str; 10] = [
    "put",
    "delete",
    "txn",
    "lock",
    "pool",
    "stream lock",
    "stream pool",
    "etcd put",
    "etcd delete",
    "etcd txn",
];

/// Returns what a kind of write changes: "lock", "pool" or "key".
fn subject(kind: &str) -> &'static str {
    ["lock", "pool"].into_iter().find(|subject| kind.ends_with(subject)).unwrap_or("key")
}

fn named<T>(message: T, name: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("oarlock-idempotency-key", name.parse().expect("it is ASCII"));
    request
}

/// Sends an operation on a new session stream. Returns its error as a unary call would.
async fn on_stream(channel: Channel, op: v1::client_op::Op) -> Result<(), Status> {
    let ops = vec![v1::ClientOp { id: 1, op: Some(op), ..Default::default() }];
    let frame = v1::ClientFrame { hello: Some(v1::Hello::default()), ops, ..Default::default() };
    let requests = stream::iter([frame]).chain(stream::pending());
    let mut frames = v1::sessions_client::SessionsClient::new(channel).stream(requests).await?.into_inner();
    loop {
        let mut frame = frames.message().await?.expect("the stream stays open");
        match frame.items.pop().and_then(|item| item.item) {
            Some(v1::server_item::Item::Error(error)) => {
                let is_invalid = error.code() == v1::ErrorCode::InvalidArgument;
                let code = if is_invalid { Code::InvalidArgument } else { Code::Unknown };
                return Err(Status::new(code, error.message));
            }
            Some(_) => return Ok(()),
            None => {}
        }
    }
}

/// Sends a write. `name` is both its idempotency key, and the name of what it changes.
async fn write(channel: Channel, kind: &str, name: &str, claim: v1::Claim) -> Result<(), Status> {
    let key = || name.to_owned().into();
    let idempotency = Some(v1::IdempotencyKey { key: key(), retain_ms: 600_000 });
    let options = Some(v1::WriteOptions { idempotency, ..Default::default() });
    let mut kv = v1::kv_client::KvClient::new(channel.clone());
    let mut etcd_kv = etcd::kv_client::KvClient::new(channel.clone());
    let etcd_put = etcd::PutRequest { key: key(), ..Default::default() };

    match kind {
        "put" => kv.put(v1::PutRequest { key: key(), options, ..Default::default() }).await.map(drop),
        "delete" => {
            let range = Some(v1::KeyRange { key: key(), ..Default::default() });
            kv.delete(v1::DeleteRequest { range, options, ..Default::default() }).await.map(drop)
        }
        "txn" => {
            let update = v1::Update { key: key(), how: Some(v1::update::How::Add(1)) };
            let then = vec![v1::Op { op: Some(v1::op::Op::Update(update)) }];
            let txn = Some(v1::Txn { then, ..Default::default() });
            kv.txn(v1::TxnRequest { txn, options, read_options: None }).await.map(drop)
        }
        "lock" | "stream lock" => {
            let mutex = v1::ObjectKind { kind: v1::object_kind::Kind::Mutex.into(), capacity: 0 };
            let parts = vec![v1::ObjectPart { name: key(), kind: Some(mutex), mode: None }];
            let request = v1::AcquireRequest { parts, claim: Some(claim), options, ..Default::default() };
            if kind == "stream lock" {
                let op = v1::ObjectOp { op: Some(v1::object_op::Op::Acquire(request)) };
                return on_stream(channel, v1::client_op::Op::Object(op)).await;
            }
            v1::locks_client::LocksClient::new(channel).acquire(request).await.map(drop)
        }
        "pool" | "stream pool" => {
            let shards = Some(v1::ShardSet { kind: Some(v1::shard_set::Kind::Slots(1)) });
            let request = v1::CreatePoolRequest { pool: key(), shards, policy: None, options };
            if kind == "stream pool" {
                let op = v1::PoolOp { op: Some(v1::pool_op::Op::Create(request)) };
                return on_stream(channel, v1::client_op::Op::Pool(op)).await;
            }
            v1::pools_client::PoolsClient::new(channel).create(request).await.map(drop)
        }
        "etcd put" => etcd_kv.put(named(etcd_put, name)).await.map(drop),
        "etcd delete" => {
            let request = etcd::DeleteRangeRequest { key: key(), ..Default::default() };
            etcd_kv.delete_range(named(request, name)).await.map(drop)
        }
        "etcd txn" => {
            // No other kind has two results.
            let puts = [etcd_put, etcd::PutRequest { key: "second".into(), ..Default::default() }];
            let op = |put| etcd::RequestOp { request: Some(etcd::request_op::Request::RequestPut(put)) };
            let success = puts.map(op).into();
            etcd_kv.txn(named(etcd::TxnRequest { success, ..Default::default() }, name)).await.map(drop)
        }
        other => panic!("{other} is no kind of write"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_of_another_kind_of_write_is_no_fault_of_the_server() {
    let cluster = Cluster::start(1, &[]).await;
    let channel = cluster.members[0].channel().await.expect("it listens");
    let lease = etcd::LeaseGrantRequest { ttl: 600, id: 7 };
    etcd::lease_client::LeaseClient::new(channel.clone()).lease_grant(lease).await.expect("it serves");
    let revision = async || {
        let request = etcd::RangeRequest { key: "any".into(), ..Default::default() };
        let response =
            etcd::kv_client::KvClient::new(channel.clone()).range(request).await.expect("it serves");
        response.into_inner().header.expect("it has one").revision
    };

    for (request, first) in (1..).zip(KINDS) {
        let name = format!("name-of-the-write-{request}");
        let send = |kind| write(channel.clone(), kind, &name, v1::Claim { session: 7, request });
        send(first).await.expect(first);
        let before = revision().await;

        for second in KINDS {
            match send(second).await {
                Ok(()) => assert_eq!(subject(first), subject(second), "{second} got the result of {first}"),
                Err(status) => {
                    assert_ne!(first, second, "{status}");
                    assert_eq!(status.code(), Code::InvalidArgument, "{second} after {first}: {status}");
                    assert!(status.message().contains("belongs to another write"), "{status}");
                }
            }
        }
        assert_eq!(revision().await, before, "a write after {first} was executed");
    }
}
