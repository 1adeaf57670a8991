//! Stream between a session and one member.

use super::attaching::AttachingSession;
use crate::client::Client;
use crate::credentials::LoginToken;
use crate::endpoints::{MESSAGE_BYTES_MAX, MemberChannel};
use crate::error::{Error, Result};
use crate::liveness_probe::LivenessProbe;
use crate::site::first_revision_of;
use futures::FutureExt;
use oarlock_proto::v1::{self, sessions_client::SessionsClient};
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

/// Stream to one member, with the session attached.
pub(super) struct SessionStream {
    /// Unbounded channel, so that sending never waits. A bounded one could cause a deadlock: a session that waits here
    /// does not read responses, and a server whose responses are not read accepts no more requests. The channel still
    /// cannot grow without limit. It contains at most the operations without a response (`UNANSWERED_MAX`), one begin
    /// and one end of each watch, and the keep-alives of less than the timeout, because a stream that confirms none
    /// of them for so long is replaced.
    frames: mpsc::UnboundedSender<v1::ClientFrame>,
    incoming: Streaming<v1::ServerFrame>,
    /// Connection that carries the stream.
    pub(super) channel: MemberChannel,
}

/// Error: the stream has ended. Another stream may work.
pub(super) struct StreamBroken;

impl SessionStream {
    /// Attaches a session to an endpoint, with this token. The member counts as silent if it sends nothing
    /// for `silence_limit`. Also returns the probe that watches for silence from then on.
    pub(super) async fn attach(
        session: AttachingSession<'_>,
        (url, silence_limit): (&str, Duration),
        hello: v1::Hello,
        token: &LoginToken,
    ) -> Result<(Self, LivenessProbe, v1::Welcome)> {
        let client = session.client;
        let connected = client.inner.endpoints.connect_stream(url, 2 * silence_limit).await;
        if connected.as_ref().is_err_and(Error::is_wrong_cluster) {
            tokio::spawn(Self::report_later_timeline(client.clone(), url.to_owned(), hello.clone()));
        }
        let channel = connected?;
        if channel.epoch.lineages != session.lineages {
            // The new cluster may have a session of the same id.
            let cause = "another cluster has replaced the one that had it".to_owned();
            return Err(Error::SessionLost { session: session.session, cause });
        }
        let mut probe = LivenessProbe::new(channel.clone(), silence_limit);
        let attached = Self::attach_over(channel.clone(), hello, token);
        let (frames, incoming, welcome) = tokio::select! {
            attached = attached => attached?,
            never = session.keep_alive(channel.clone()).then(|()| pending::<Infallible>()) => match never {},
            () = probe.silence() => {
                client.inner.endpoints.silent.note_silence();
                return Err(Error::Unknown { message: format!("{url} gives no sign of life") });
            }
        };
        probe.reset();
        Ok((Self { frames, incoming, channel }, probe, welcome))
    }

    /// Tells a site that has missed a failover of the later timeline. Its operator needs that number to take over again.
    /// The member refuses the session because of the revision that it has seen.
    async fn report_later_timeline(client: Client, url: String, hello: v1::Hello) {
        let Some((channel, timeline)) = client.inner.endpoints.connect_to_earlier_timeline(&url).await else {
            return;
        };
        let hello =
            v1::Hello { seen_revision: hello.seen_revision.max(first_revision_of(timeline)), ..hello };
        let token = client.login_token();
        let _ =
            tokio::time::timeout(client.inner.options.deadline, Self::attach_over(channel, hello, &token))
                .await;
    }

    async fn attach_over(
        channel: MemberChannel,
        hello: v1::Hello,
        token: &LoginToken,
    ) -> Result<(mpsc::UnboundedSender<v1::ClientFrame>, Streaming<v1::ServerFrame>, v1::Welcome)> {
        let (frames, outgoing) = mpsc::unbounded_channel();
        let first = v1::ClientFrame { hello: Some(hello), ..Default::default() };
        let hung_up = || Error::Unknown { message: "the stream ended".into() };
        let wire = |status: Status| Error::from_status(&status);
        frames.send(first).map_err(|_| hung_up())?;
        let mut incoming = SessionsClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
            .stream(token.authorize(UnboundedReceiverStream::new(outgoing)))
            .await
            .map_err(wire)?
            .into_inner();
        let frame = incoming.message().await.map_err(wire)?.ok_or_else(hung_up)?;
        if let Some(goodbye) = frame.goodbye {
            return Err(Error::from_wire(goodbye));
        }
        let welcome = frame.welcome.ok_or_else(hung_up)?;
        Ok((frames, incoming, welcome))
    }

    pub(super) fn send(&self, frame: v1::ClientFrame) -> std::result::Result<(), StreamBroken> {
        self.frames.send(frame).map_err(|_| StreamBroken)
    }

    /// Returns the next frame. Cancel safe: a dropped call loses no frame.
    pub(super) async fn receive(&mut self) -> std::result::Result<v1::ServerFrame, StreamBroken> {
        match self.incoming.message().await {
            Ok(Some(frame)) => Ok(frame),
            Ok(None) | Err(_) => Err(StreamBroken),
        }
    }
}
