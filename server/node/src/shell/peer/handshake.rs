//! Handshake between members: the first frame in each direction identifies the sender.

use super::frame::{FrameError, FrameReader, HANDSHAKE_BYTES_MAX, put_message};
use oarlock_base::net::dial::Dialer;
use oarlock_proto::unstable::peer::{Handshake, HandshakeReply, handshake::Purpose};
use oarlock_types::{ClusterId, MemberId, ReleaseLevel};
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

/// Version of the protocol between members. Raised when older members could not read the messages.
pub const PROTOCOL: u32 = 1;
/// Timeout for the other side's handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Reason that the old members get from one that was started with `--force-new-cluster`. They recognize it by these words,
/// which release 0.3 sends, too.
pub(super) const LEFT_BEHIND: &str =
    "it is of the cluster that this member left behind when it went on alone";

/// Size limit of each list of addresses in a handshake, which must stay short. A member never needs as many addresses.
const URLS_BYTES_MAX: usize = 1536;

/// The identity of this member, as it appears in its handshakes.
#[derive(Clone, Debug, Default)]
pub struct HandshakeIdentity {
    /// Id of the cluster; zero if the member has not joined one yet.
    pub cluster_id: u64,
    /// Id of the member; zero if it has none yet.
    pub node: MemberId,
    /// Random number that distinguishes this process from others with the same data.
    pub process: u64,
    /// Version of the program.
    pub version: &'static str,
    /// Addresses of this member from its configuration. The replicated state may have others.
    pub urls: Vec<String>,
    /// Clusters that the member has left to continue alone after the loss of a majority, oldest first.
    pub former_clusters: Vec<u64>,
    /// Opens the connections to other members.
    pub dialer: Dialer,
}

/// Error of a handshake.
#[derive(Debug, Error)]
pub enum HandshakeError {
    /// The received data is invalid, or did not arrive.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The other side closed the connection without a reply.
    #[error("the other side closed the connection before it said who it is")]
    Closed,
    /// The connection was refused by one side, for this reason.
    #[error("refused: {0}")]
    Refused(String),
    /// The program of the other member is too old.
    #[error(transparent)]
    ReleaseTooOld(#[from] ReleaseTooOld),
}

/// The program of the other member does not support the cluster's release level. It would compute a different state,
/// or stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("its program knows release level {known}, and the cluster is at level {needed}: upgrade that member")]
pub struct ReleaseTooOld {
    /// Highest level that the program supports.
    pub known: ReleaseLevel,
    /// Current level of the cluster.
    pub needed: ReleaseLevel,
}

impl From<std::io::Error> for HandshakeError {
    fn from(error: std::io::Error) -> Self {
        Self::Frame(error.into())
    }
}

impl HandshakeIdentity {
    /// The handshake message for the member `to`, which is zero if unknown.
    pub fn handshake(&self, to: MemberId, purpose: Purpose) -> Handshake {
        Handshake {
            protocol: PROTOCOL,
            cluster_id: self.cluster_id,
            from: self.node.get(),
            to: to.get(),
            version: self.version.into(),
            purpose: purpose.into(),
            level: ReleaseLevel::KNOWN.get(),
            peer_urls: bounded(&self.urls),
            process: self.process,
            ..Handshake::default()
        }
    }

    /// Checks a handshake message, and returns the purpose of the connection.
    ///
    /// # Errors
    /// The reason for refusing the connection, for the logs of both sides.
    pub fn check(&self, handshake: &Handshake) -> Result<Purpose, String> {
        if handshake.protocol != PROTOCOL {
            return Err(format!(
                "it speaks version {} of the members' protocol, and this member (version {}) speaks {PROTOCOL}",
                handshake.protocol, self.version
            ));
        }
        let purpose = Purpose::try_from(handshake.purpose)
            .map_err(|_| format!("it has purpose {}, unknown to this member", handshake.purpose))?;
        if matches!(purpose, Purpose::Probe | Purpose::Sites) {
            return Ok(purpose);
        }
        if self.former_clusters.contains(&handshake.cluster_id) {
            return Err(format!(
                "{LEFT_BEHIND}; to take part again it needs an empty data directory, and to be added anew"
            ));
        }
        if handshake.cluster_id != self.cluster_id {
            return Err(format!(
                "it is of cluster {}, and this member is of cluster {}; \
                 see --initial-cluster and --initial-cluster-token of both, or `oarlock site status` after a failover. \
                 After a restore, both must have restored the same file or moment",
                ClusterId(handshake.cluster_id),
                ClusterId(self.cluster_id)
            ));
        }
        if handshake.to != self.node.get() {
            return Err(format!(
                "it looks for member {}, and here is member {}; an address is used twice",
                MemberId(handshake.to),
                self.node
            ));
        }
        if handshake.from == 0 || handshake.from == self.node.get() {
            return Err(format!("it calls itself member {}, which cannot be", MemberId(handshake.from)));
        }
        Ok(purpose)
    }

    /// Sends this member's identity, and waits for the reply.
    ///
    /// # Errors
    /// See [`HandshakeError`].
    pub async fn send_handshake<R: AsyncRead + Unpin>(
        &self,
        to: MemberId,
        purpose: Purpose,
        reader: &mut FrameReader<R>,
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> Result<HandshakeReply, HandshakeError> {
        greet(&self.handshake(to, purpose), reader, writer).await
    }

    /// Accepts a handshake, or refuses it for a reason.
    pub(super) async fn reply(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        refusal: Option<&String>,
    ) -> std::io::Result<()> {
        let reply = HandshakeReply {
            accepted: refusal.is_none(),
            reason: refusal.cloned().unwrap_or_default(),
            member_id: self.node.get(),
            version: self.version.into(),
            level: ReleaseLevel::KNOWN.get(),
            answers_pings: true,
        };
        let mut out = Vec::new();
        put_message(&mut out, &reply);
        send(writer, &out).await
    }
}

/// Returns these addresses, or none if they do not fit into a handshake.
pub(super) fn bounded(urls: &[String]) -> Vec<String> {
    let bytes: usize = urls.iter().map(String::len).sum();
    if bytes <= URLS_BYTES_MAX { urls.to_vec() } else { Vec::new() }
}

/// Sends a handshake, and waits for the reply.
pub(super) async fn greet<R: AsyncRead + Unpin>(
    handshake: &Handshake,
    reader: &mut FrameReader<R>,
    writer: &mut (impl AsyncWrite + Unpin),
) -> Result<HandshakeReply, HandshakeError> {
    let mut out = Vec::new();
    put_message(&mut out, handshake);
    send(writer, &out).await?;
    let reply: HandshakeReply = with_timeout(reader.message()).await?.ok_or(HandshakeError::Closed)?;
    if reply.accepted { Ok(reply) } else { Err(HandshakeError::Refused(reply.reason)) }
}

/// Receives the handshake of a caller.
pub(super) async fn receive_handshake<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
) -> Result<Handshake, HandshakeError> {
    reader.set_limit(HANDSHAKE_BYTES_MAX);
    with_timeout(reader.message()).await?.ok_or(HandshakeError::Closed)
}

/// Sends all bytes. The flush is needed because TLS buffers what its socket does not accept at once.
pub(super) async fn send(writer: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> std::io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

/// Applies the timeout to reading a frame.
async fn with_timeout<T>(reading: impl Future<Output = Result<T, FrameError>>) -> Result<T, FrameError> {
    let silent = |_| FrameError::Silent(HANDSHAKE_TIMEOUT.as_millis());
    tokio::time::timeout(HANDSHAKE_TIMEOUT, reading).await.map_err(silent)?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local(node: u64, cluster_id: u64) -> HandshakeIdentity {
        HandshakeIdentity {
            cluster_id,
            node: MemberId(node),
            version: "1.2.3",
            ..HandshakeIdentity::default()
        }
    }

    async fn meet(
        caller: HandshakeIdentity,
        callee: HandshakeIdentity,
        to: u64,
    ) -> (Result<HandshakeReply, HandshakeError>, bool) {
        let (near, far) = tokio::io::duplex(1024);
        let heard = tokio::spawn(async move {
            let (read, mut write) = tokio::io::split(far);
            let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
            let checked = callee.check(&receive_handshake(&mut reader).await.expect("it greets"));
            callee.reply(&mut write, checked.as_ref().err()).await.expect("it listens");
            checked.is_ok()
        });
        let (read, mut write) = tokio::io::split(near);
        let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
        let greeted = caller.send_handshake(MemberId(to), Purpose::Messages, &mut reader, &mut write).await;
        (greeted, heard.await.expect("no panic"))
    }

    #[tokio::test]
    async fn members_of_a_cluster_meet() {
        let (reply, heard) = meet(local(1, 9), local(2, 9), 2).await;
        assert_eq!((reply.expect("welcome").member_id, heard), (2, true));
    }

    #[tokio::test]
    async fn refused_members_get_the_reason() {
        for (caller, to, why) in [
            (local(1, 8), 2, "of cluster"),
            (local(1, 9), 3, "looks for member"),
            (local(2, 9), 2, "cannot be"),
            (local(0, 9), 2, "cannot be"),
        ] {
            let (reply, heard) = meet(caller, local(2, 9), to).await;
            let error = reply.expect_err(why).to_string();
            assert!(error.contains(why) && !heard, "{error}");
        }
        let alone = HandshakeIdentity { former_clusters: vec![8], ..local(2, 9) };
        let left =
            alone.check(&local(1, 8).handshake(MemberId(2), Purpose::Messages)).expect_err("left behind");
        assert!(left.contains("added anew"), "{left}");
        let newer = Handshake { protocol: 2, ..local(1, 9).handshake(MemberId(2), Purpose::Messages) };
        assert!(local(2, 9).check(&newer).expect_err("newer").contains("speaks version 2"));
        let odd = Handshake { purpose: 77, ..local(1, 9).handshake(MemberId(2), Purpose::Messages) };
        assert!(local(2, 9).check(&odd).expect_err("odd").contains("purpose 77"));
    }

    #[tokio::test]
    async fn a_probe_needs_no_cluster() {
        let probe = local(0, 0).handshake(MemberId(0), Purpose::Probe);
        assert_eq!(local(2, 9).check(&probe), Ok(Purpose::Probe));
    }
}
