//! Proxies in front of Oarlock that can lose responses: requests still arrive, but the client does not learn their
//! outcome.

use crate::gate::{PointGate, RequestGate, RequestKind};
use oarlock_test_cluster::TestProxy;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Starts a proxy in front of each of the members at these URLs.
///
/// # Errors
/// If a URL is not of the form `http://127.0.0.1:PORT`.
pub async fn start_proxies(members: &[String]) -> io::Result<Vec<TestProxy>> {
    let mut proxies = Vec::new();
    for member in members {
        let port = member.strip_prefix("http://127.0.0.1:").and_then(|port| port.parse().ok());
        let port = port.ok_or_else(|| io::Error::other(format!("{member} is not http://127.0.0.1:PORT")))?;
        proxies.push(TestProxy::start(port).await);
    }
    Ok(proxies)
}

/// Gate that loses the response to the decision: all responses are lost as soon as both branches are prepared.
pub struct ResponseLoss {
    gate: Arc<PointGate>,
    proxies: Vec<TestProxy>,
    silence: Duration,
}

impl ResponseLoss {
    /// Creates a gate that loses responses, and then refuses connections to Oarlock for this time.
    pub fn new(gate: Arc<PointGate>, proxies: Vec<TestProxy>, silence: Duration) -> Self {
        Self { gate, proxies, silence }
    }
}

#[async_trait::async_trait]
impl RequestGate for ResponseLoss {
    async fn before(&self, act: RequestKind, resource: &str) {
        self.gate.before(act, resource).await;
    }

    async fn after(&self, act: RequestKind, resource: &str) {
        self.gate.after(act, resource).await;
        if act == RequestKind::Prepare && self.gate.have_both(act) {
            for proxy in &self.proxies {
                proxy.lose_responses(self.silence);
            }
        }
    }
}
