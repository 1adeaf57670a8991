//! Connects clients to the members of a cluster.

use oarlock_client::{Client, Tls, secure::Secure};
use oarlock_test_cluster::PATIENCE;
use std::time::Duration;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// URLs of the members, with TLS settings.
#[derive(Clone, Debug)]
pub struct ClusterEndpoints {
    /// URLs of the members.
    pub urls: Vec<String>,
    /// TLS settings; `None` for clear text.
    pub tls: Option<Tls>,
}

impl From<Vec<String>> for ClusterEndpoints {
    fn from(urls: Vec<String>) -> Self {
        Self { urls, tls: None }
    }
}

impl ClusterEndpoints {
    /// Connects to the member at this position. Positions after the last member start again with the first.
    pub async fn channel(&self, at: usize) -> Result<Channel, Status> {
        let url = self.urls[at % self.urls.len()].clone();
        let endpoint = Endpoint::from_shared(url).expect("our own URL is well-formed");
        let endpoint = endpoint.connect_timeout(PATIENCE);
        let channel = match &self.tls {
            Some(tls) => endpoint.connect_with_connector(Secure::new(tls, None, PATIENCE)).await,
            None => endpoint.connect().await,
        };
        channel.map_err(|error| Status::unavailable(error.to_string()))
    }

    /// Returns a client whose calls have this deadline.
    pub async fn client(&self, deadline: Duration) -> Client {
        let builder = Client::builder().deadline(deadline);
        let builder = match &self.tls {
            Some(tls) => builder.tls(tls.clone()),
            None => builder,
        };
        builder.connect(self.urls.clone()).await.expect("a member answers")
    }
}
