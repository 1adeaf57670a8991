//! Client that writes exactly once, whatever fails. It does not use the client library, so that it tests the server's
//! promise alone.

use crate::ClusterEndpoints;
use oarlock_proto::v1::{self, kv_client::KvClient, op::Op, sessions_client::SessionsClient};
use oarlock_test_cluster::{MemberProcess, PATIENCE};
use prost::Message;
use std::error::Error;
use std::time::{Duration, Instant};
use tonic::Status;
use tonic::transport::Channel;

/// A session, and the sequence number of its next write.
pub struct Writer {
    endpoints: ClusterEndpoints,
    at: usize,
    channel: Option<Channel>,
    /// Id of the session.
    pub session: u64,
    sequence: u64,
    /// Time after which the writer gives up on a member, and sends its request to the next one.
    pub(crate) attempt_timeout: Duration,
}

impl Writer {
    /// Opens a session at the first endpoint that answers, starting with endpoint number `first`.
    pub async fn open(endpoints: impl Into<ClusterEndpoints>, first: usize, timeout_ms: u64) -> Self {
        let mut writer = Self {
            endpoints: endpoints.into(),
            at: first,
            channel: None,
            session: 0,
            sequence: 0,
            attempt_timeout: Duration::from_secs(2),
        };
        let deadline = Instant::now() + PATIENCE;
        while writer.session == 0 {
            assert!(Instant::now() < deadline, "no session could be opened in time");
            let request = v1::OpenSessionRequest { timeout_ms, ..Default::default() };
            let attempt = async {
                let channel = writer.connect().await?;
                SessionsClient::new(channel).open(request).await
            };
            match attempt.await {
                Ok(opened) => writer.session = opened.into_inner().session,
                Err(_) => writer.move_on().await,
            }
        }
        writer
    }

    /// Adds one to `key` exactly once, however often the request must be sent. Returns the new value, and how often the
    /// request was sent. Returns `None` if there is no response within `timeout`.
    pub async fn add_one(&mut self, key: &str, timeout: Duration) -> Option<(i64, u32)> {
        self.sequence += 1;
        let request = self.request(key);
        // Not a timeout: the caller chooses the limit.
        let deadline = Instant::now() + timeout;
        let mut sent = 0;
        while Instant::now() < deadline {
            match self.attempt(request.clone()).await {
                Ok(answer) => return Some((added(&answer), sent + 1)),
                Err(status) => {
                    sent += u32::from(was_sent(&status));
                    self.survive(&status).await;
                }
            }
        }
        None
    }

    fn request(&self, key: &str) -> v1::TxnRequest {
        let update = v1::Update { key: key.to_owned().into(), how: Some(v1::update::How::Add(1)) };
        let txn = v1::Txn { then: vec![v1::Op { op: Some(Op::Update(update)) }], ..Default::default() };
        let request =
            v1::RequestId { session: self.session, sequence: self.sequence, acked_up_to: self.sequence - 1 };
        let timeout_ms = self.attempt_timeout.as_millis().try_into().expect("it is some seconds");
        let options = v1::WriteOptions { request: Some(request), timeout_ms, ..Default::default() };
        v1::TxnRequest { txn: Some(txn), options: Some(options), ..Default::default() }
    }

    async fn attempt(&mut self, request: v1::TxnRequest) -> Result<v1::TxnResponse, Status> {
        let channel = self.connect().await?;
        let mut call = tonic::Request::new(request);
        // A member that runs reports its timeout first.
        call.set_timeout(self.attempt_timeout + Duration::from_secs(1));
        KvClient::new(channel).txn(call).await.map(tonic::Response::into_inner)
    }

    /// Decides what to do after an error. A rejection by the log is a bug of the test or of the server; after any other
    /// error, the client tries another member.
    async fn survive(&mut self, status: &Status) {
        // The test harness shows this line only if the test fails.
        eprintln!("a write is sent again: {status:?}");
        if let Some(error) = detail(status) {
            assert_ne!(error.certainty(), v1::Certainty::Rejected, "refused by the log: {}", error.message);
        }
        self.move_on().await;
    }

    async fn move_on(&mut self) {
        self.channel = None;
        self.at += 1;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    async fn connect(&mut self) -> Result<Channel, Status> {
        if let Some(channel) = &self.channel {
            return Ok(channel.clone());
        }
        let channel = self.endpoints.channel(self.at).await?;
        self.channel = Some(channel.clone());
        Ok(channel)
    }
}

/// Returns the typed error in a status, if it has one.
pub fn detail(status: &Status) -> Option<v1::Error> {
    let bytes = status.metadata().get_bin("oarlock-error-bin")?.to_bytes().ok()?;
    v1::Error::decode(bytes).ok()
}

fn added(answer: &v1::TxnResponse) -> i64 {
    let result = answer.result.as_ref().and_then(|result| result.results.first());
    match result.and_then(|result| result.result.as_ref()) {
        Some(v1::op_result::Result::UpdatedValue(value)) => {
            std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).expect("a counter is a number")
        }
        other => panic!("an update answers with its value, not {other:?}"),
    }
}

/// Reads a key through `member`, linearizably.
pub async fn read(member: &MemberProcess, key: &str) -> Result<Option<v1::KeyValue>, Status> {
    let range = v1::KeyRange { key: key.to_owned().into(), ..Default::default() };
    let request = v1::RangeRequest { range: Some(range), ..Default::default() };
    let answer = KvClient::new(member.channel().await?).range(request).await?;
    Ok(answer.into_inner().records.into_iter().next())
}

/// Puts a key through `member`, unconditionally.
pub async fn put(
    member: &MemberProcess,
    key: &str,
    value: &[u8],
    owner: u64,
) -> Result<v1::PutResponse, Status> {
    let value = value.to_vec().into();
    let request = v1::PutRequest { key: key.to_owned().into(), value, owner, ..Default::default() };
    Ok(KvClient::new(member.channel().await?).put(request).await?.into_inner())
}

/// Returns whether a request may have been sent. A request that was cancelled because the member had sent its clients
/// elsewhere is not a failure: clients repeat it by themselves.
pub(crate) fn was_sent(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&error| error.source());
    !causes.any(|error| error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled))
}
