//! Requests for the facts of a member, from which findings are made. They have a connection of their own, so that they
//! wait neither behind entries nor for a member's disk. The uses of login tokens travel in the same way.

use super::frame::{FRAME_BYTES_MAX, FrameError, FrameReader, HANDSHAKE_BYTES_MAX, put_message};
use super::handshake::{HandshakeError, HandshakeIdentity, send};
use super::probe;
use super::transport::TransportContext;
use bytes::Bytes;
use futures::future::BoxFuture;
use oarlock_base::config::Url;
use oarlock_base::net::{NetStream, ReadHalf, WriteHalf};
use oarlock_proto::unstable::peer::{FactsReply, FactsRequest, handshake::Purpose};
use oarlock_types::MemberId;
use std::sync::Weak;
use std::time::Duration;

/// Time without a request after which a connection is closed. Members ask once a second.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// Source of this member's facts.
pub trait FactsSource: Send + Sync + 'static {
    /// Returns the current facts, encoded.
    fn encoded_facts(&self) -> BoxFuture<'_, Bytes>;
}

/// Source of the times at which login tokens were used.
pub trait TokenUseSource: Send + Sync + 'static {
    /// Returns the latest uses that this member knows, encoded.
    fn encoded_token_uses(&self) -> Bytes;
}

/// A connection on which another member reports its facts.
pub struct FactsConnection {
    stream: NetStream,
}

impl FactsConnection {
    /// Connects to a member. A probe comes first, which every release answers: an older release would log the unknown
    /// purpose as an error.
    pub(super) async fn open(
        local: &HandshakeIdentity,
        to: MemberId,
        urls: &[Url],
    ) -> Result<Option<Self>, HandshakeError> {
        let (reply, _) = probe::ask(local, &mut local.dialer.dial(urls).await?).await?;
        if (reply.cluster_id, reply.member_id) != (local.cluster_id, to.get()) {
            return Err(HandshakeError::Refused("the process at its address is not this member".to_owned()));
        }
        if !reply.answers_facts {
            return Ok(None);
        }
        let mut stream = local.dialer.dial(urls).await?;
        let (read, mut write) = stream.split();
        let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
        local.send_handshake(to, Purpose::Facts, &mut reader, &mut write).await?;
        Ok(Some(Self { stream }))
    }

    /// Asks for the encoded facts. The caller sets a timeout.
    ///
    /// # Errors
    /// The connection has failed. It cannot be used after an error, or after the future was dropped.
    pub async fn ask(&mut self) -> Result<Bytes, HandshakeError> {
        Ok(self.exchange(FactsRequest { wants_token_uses: false }).await?.json)
    }

    /// Asks for the encoded uses of login tokens. Release 0.4 reports none.
    ///
    /// # Errors
    /// See [`ask`](Self::ask).
    pub async fn ask_for_token_uses(&mut self) -> Result<Bytes, HandshakeError> {
        Ok(self.exchange(FactsRequest { wants_token_uses: true }).await?.token_uses)
    }

    async fn exchange(&mut self, request: FactsRequest) -> Result<FactsReply, HandshakeError> {
        let (read, mut write) = self.stream.split();
        let mut out = Vec::new();
        put_message(&mut out, &request);
        send(&mut write, &out).await?;
        let reply: Option<FactsReply> = FrameReader::new(read, FRAME_BYTES_MAX).message().await?;
        reply.ok_or(HandshakeError::Closed)
    }
}

/// Answers requests until the connection ends or is idle, or its member is removed.
pub(super) async fn answer(
    shared: &TransportContext,
    from: MemberId,
    reader: &mut FrameReader<ReadHalf<'_>>,
    write: &mut WriteHalf<'_>,
) -> Result<(), FrameError> {
    while let Ok(request) = tokio::time::timeout(IDLE_MAX, reader.message::<FactsRequest>()).await {
        let source = shared.facts.get().and_then(Weak::upgrade).filter(|_| !shared.is_removed(from));
        let (Some(request), Some(source)) = (request?, source) else { break };
        let mut reply = FactsReply::default();
        if !request.wants_token_uses {
            reply.json = source.encoded_facts().await;
        } else if let Some(tokens) = shared.token_uses.get() {
            reply.token_uses = tokens.encoded_token_uses();
        }

        let mut out = Vec::new();
        put_message(&mut out, &reply);
        send(write, &out).await?;
    }
    Ok(())
}
