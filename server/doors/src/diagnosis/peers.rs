//! Asks another member for its facts, over a connection that is kept between surveys.

use futures::future::BoxFuture;
use oarlock_base::wall_clock::now_ms;
use oarlock_findings::{MemberAnswer, MemberFacts};
use oarlock_node::shell::peer::PeerTransport;
use oarlock_node::shell::peer::facts::FactsConnection;
use oarlock_node::shell::peer::frame::FrameError;
use oarlock_node::shell::peer::handshake::HandshakeError;
use oarlock_types::MemberId;
use tokio::time::{Instant, timeout_at};

/// The connection to one member.
#[derive(Default)]
pub(super) struct FactsLink {
    connection: Option<FactsConnection>,
    /// An attempt to connect. It goes on in the next survey, because TLS to a distant site takes longer than one.
    connecting: Option<BoxFuture<'static, Result<Option<FactsConnection>, HandshakeError>>>,
}

impl FactsLink {
    /// Asks the member, and gives up at the deadline.
    pub(super) async fn ask(
        &mut self,
        transport: &PeerTransport,
        to: MemberId,
        deadline: Instant,
    ) -> MemberAnswer {
        match timeout_at(deadline, self.ask_or_connect(transport, to)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(reason)) => MemberAnswer::Silent(reason),
            Err(_) => MemberAnswer::Silent("no reply within a second".to_owned()),
        }
    }

    async fn ask_or_connect(
        &mut self,
        transport: &PeerTransport,
        to: MemberId,
    ) -> Result<MemberAnswer, String> {
        // After a failure on the old connection, the member may run again.
        if let Some(connection) = self.connection.take()
            && let Ok(answer) = self.ask_on(connection).await
        {
            return Ok(answer);
        }
        let connecting = self.connecting.get_or_insert_with(|| {
            let transport = transport.clone();
            Box::pin(async move { transport.connect_for_facts(to).await })
        });
        let connected = connecting.await;
        self.connecting = None;
        match connected.map_err(reason)? {
            Some(connection) => self.ask_on(connection).await,
            None => Ok(MemberAnswer::OlderRelease),
        }
    }

    /// Keeps the connection only after a complete reply, so that no late reply is taken for that of the next request.
    async fn ask_on(&mut self, mut connection: FactsConnection) -> Result<MemberAnswer, String> {
        let sent_ms = now_ms();
        let json = connection.ask().await.map_err(reason)?;
        let received_ms = now_ms();
        let facts: Box<MemberFacts> =
            serde_json::from_slice(&json).map_err(|error| format!("its facts cannot be read: {error}"))?;
        self.connection = Some(connection);
        Ok(MemberAnswer::Facts { clock_ahead_ms: clock_ahead_ms(sent_ms, facts.now_ms, received_ms), facts })
    }
}

/// Words a failure for operators. A connection that never came about has not "broken".
fn reason(error: HandshakeError) -> String {
    match error {
        HandshakeError::Frame(FrameError::Io(error)) => error.to_string(),
        other => other.to_string(),
    }
}

/// Returns the part of the clocks' difference that the time on the way cannot explain.
fn clock_ahead_ms(sent_ms: u64, theirs_ms: u64, received_ms: u64) -> i64 {
    let nearest_ms = theirs_ms.clamp(sent_ms, received_ms.max(sent_ms));
    theirs_ms.wrapping_sub(nearest_ms).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_reply_is_no_difference_of_clocks() {
        assert_eq!(
            [900, 1_000, 1_600, 1_750].map(|theirs| clock_ahead_ms(1_000, theirs, 1_700)),
            [-100, 0, 0, 50]
        );
        assert_eq!(clock_ahead_ms(1_000, 1_000, 400), 0, "this member's clock was set back");
    }
}
