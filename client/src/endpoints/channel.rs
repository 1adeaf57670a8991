//! Connection to one member, whose calls name the cluster that the client expects there.

use super::binding::{ClusterIdentity, is_unknown};
use http::{HeaderName, HeaderValue, Request};
use oarlock_proto::EXPECTED_CLUSTER_HEADER;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::Channel;

/// Numbers of a client's moves to other clusters. Work that began in another epoch must check what is still true.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterEpoch {
    /// Number of moves of any kind, including failovers.
    pub(crate) moves: u32,
    /// Recoveries and replacements. Earlier revisions and outcomes of writes mean nothing after one.
    pub(crate) origins: u32,
    /// Replacements. Earlier sessions mean nothing after one.
    pub(crate) lineages: u32,
}

/// Connection to one member. It may reconnect by itself, and another cluster may have the address by then. So every
/// call names the expected cluster.
#[derive(Clone)]
pub(crate) struct MemberChannel {
    channel: Channel,
    expected: Option<HeaderValue>,
    pub(crate) url: Arc<str>,
    /// Epoch in which the member was accepted.
    pub(crate) epoch: ClusterEpoch,
}

impl MemberChannel {
    /// Wraps a connection that expects no particular cluster.
    pub(crate) fn unchecked(channel: Channel, url: &str) -> Self {
        Self { channel, expected: None, url: url.into(), epoch: ClusterEpoch::default() }
    }

    /// Expects the cluster that the member has shown.
    pub(super) fn expecting(self, identity: &ClusterIdentity, epoch: ClusterEpoch) -> Self {
        let text = format!("{}/{}", identity.lineage, identity.cluster_id);
        let expected = if is_unknown(identity) { None } else { HeaderValue::try_from(text).ok() };
        Self { expected, epoch, ..self }
    }
}

impl Service<Request<Body>> for MemberChannel {
    type Response = <Channel as Service<Request<Body>>>::Response;
    type Error = <Channel as Service<Request<Body>>>::Error;
    type Future = <Channel as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(expected) = &self.expected {
            request.headers_mut().insert(HeaderName::from_static(EXPECTED_CLUSTER_HEADER), expected.clone());
        }
        self.channel.call(request)
    }
}
