//! Tests of the calls that carry the rules of queues, registrations, jobs, departures and leaders, without a library.

mod departures;
mod idle_workers;
mod jobs;
mod leaders;
mod queues;
mod registry;
mod upgrade;

use bytes::Bytes;
use oarlock_proto::methods::{RawCodec, UnaryMessage};
use oarlock_proto::v1::{self, ErrorCode};
use oarlock_test_cluster::{Cluster, MemberProcess};
use prost::Message;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// A connection to one member, with a session that outlives the test without keep-alives.
#[derive(Clone)]
struct RawClient {
    channel: Channel,
    session: u64,
    secret: Bytes,
}

/// Starts a cluster whose release level has risen, and connects to its first member.
async fn start(members: usize) -> (Cluster, RawClient) {
    let cluster = Cluster::start(members, &[]).await;
    cluster.wait_risen().await;
    let client = RawClient::to(&cluster.members[0]).await;
    (cluster, client)
}

impl RawClient {
    async fn to(member: &MemberProcess) -> Self {
        let channel = member.channel().await.expect("it listens");
        Self { channel, session: 0, secret: Bytes::new() }.with_new_session(600_000).await
    }

    async fn with_new_session(&self, timeout_ms: u64) -> Self {
        let opened = self.call(v1::OpenSessionRequest { timeout_ms, ..Default::default() }).await;
        Self { channel: self.channel.clone(), session: opened.session, secret: opened.secret }
    }

    async fn close_session(&self) {
        self.call(v1::CloseSessionRequest { session: self.session, secret: self.secret.clone() }).await;
    }

    async fn try_call<M: UnaryMessage>(&self, request: M) -> Result<M::Response, Status> {
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.expect("it listens");
        let request = Request::new(Bytes::from(request.encode_to_vec()));
        let response = grpc.unary(request, M::PATH.parse().expect("a path"), RawCodec).await?;
        Ok(M::Response::decode(response.into_inner()).expect("a response"))
    }

    /// Makes a call that must succeed.
    async fn call<M: UnaryMessage>(&self, request: M) -> M::Response {
        self.try_call(request).await.unwrap_or_else(|status| panic!("{}: {status}", M::PATH))
    }

    /// Makes a call that must fail, and returns the code of its error.
    async fn refused<M: UnaryMessage>(&self, request: M) -> ErrorCode {
        let Err(status) = self.try_call(request).await else { panic!("{} has succeeded", M::PATH) };
        let details = status.metadata().get_bin("oarlock-error-bin").expect("details");
        v1::Error::decode(details.to_bytes().expect("base64")).expect("an error").code()
    }

    async fn get(&self, key: &str) -> Option<v1::KeyValue> {
        self.call(v1::RangeRequest { range: single_key(key), ..Default::default() }).await.records.pop()
    }

    async fn text(&self, key: &str) -> Option<String> {
        self.get(key).await.map(|record| String::from_utf8_lossy(&record.value).into_owned())
    }

    async fn put(&self, key: &str, value: &str) {
        let put = v1::PutRequest { key: bytes(key), value: bytes(value), ..Default::default() };
        self.call(put).await;
    }

    async fn delete(&self, key: &str) {
        self.call(v1::DeleteRequest { range: single_key(key), ..Default::default() }).await;
    }

    /// Acquires a lock or a lead that must be free, and returns its token.
    async fn acquire(&self, name: &str, kind: v1::object_kind::Kind, metadata: &str) -> u64 {
        let kind = Some(v1::ObjectKind { kind: kind.into(), capacity: 0 });
        let acquire = v1::AcquireRequest {
            parts: vec![v1::ObjectPart { name: bytes(name), kind, mode: None }],
            claim: Some(v1::Claim { session: self.session, request: 1 }),
            metadata: bytes(metadata),
            ..Default::default()
        };
        self.call(acquire).await.header.expect("a header").revision
    }

    fn held(&self, name: &str, token: u64) -> v1::Held {
        v1::Held { name: bytes(name), claim: Some(v1::Claim { session: self.session, request: 1 }), token }
    }

    async fn release(&self, name: &str, token: u64) {
        self.call(v1::ReleaseRequest { holds: vec![self.held(name, token)], options: None }).await;
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn single_key(key: &str) -> Option<v1::KeyRange> {
    Some(v1::KeyRange { key: bytes(key), range_end: Bytes::new() })
}

/// Returns options with a new idempotency key.
fn once() -> Option<v1::WriteOptions> {
    let key = bytes(&rand::random::<u64>().to_string());
    Some(v1::WriteOptions {
        idempotency: Some(v1::IdempotencyKey { key, retain_ms: 600_000 }),
        ..Default::default()
    })
}
