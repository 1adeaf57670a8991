//! HTTP client of a replicated service.

use axum::body::{Body, to_bytes};
use http::{Method, Request};
use hyper_util::client::legacy::{Client as Http, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use oarlock_test_cluster::{Polling, wait_for_value};
use std::net::SocketAddr;

#[derive(Clone)]
pub struct HttpClient(Http<HttpConnector, Body>);

impl HttpClient {
    pub fn new() -> Self {
        Self(Http::builder(TokioExecutor::new()).build_http())
    }

    /// Sends a request. Returns status and body, or `None` if there is no response.
    pub async fn ask(
        &self,
        method: Method,
        at: SocketAddr,
        path: &str,
        id: &str,
        body: &str,
    ) -> Option<(u16, String)> {
        let mut request = Request::builder().method(method).uri(format!("http://{at}{path}"));
        if !id.is_empty() {
            request = request.header("idempotency-key", id);
        }
        let request = request.body(Body::from(body.to_owned())).expect("a request");
        let answer = self.0.request(request).await.ok()?;
        let status = answer.status().as_u16();
        let body = to_bytes(Body::new(answer.into_body()), usize::MAX).await.ok()?;
        Some((status, String::from_utf8_lossy(&body).into_owned()))
    }

    /// Returns the address of the replica that owns the path's key, according to the response to a request. If the
    /// response names no owner, returns `at`.
    pub async fn owner(&self, at: SocketAddr, path: &str, id: &str) -> SocketAddr {
        let request = Request::post(format!("http://{at}{path}")).header("idempotency-key", id);
        let request = request.body(Body::from("\"x\"")).expect("a request");
        let answer = self.0.request(request).await.expect("it listens");
        assert_eq!(answer.status(), 200);
        let owner = answer.headers().get("oarlock-owner").map(|owner| owner.to_str().expect("ASCII"));
        owner.map_or(at, |owner| owner.parse().expect("an address"))
    }

    /// Tries one replica after another until there is a reply.
    pub async fn reply(&self, of: &[SocketAddr], path: &str, id: &str, body: &str) -> (u16, String) {
        let mut polling = Polling::start();
        for at in of.iter().cycle() {
            match self.ask(Method::POST, *at, path, id, body).await {
                answer @ (Some((202 | 503, _)) | None) => {
                    tokio::time::sleep(polling.next_pause(|| format!("{path} {id}: {answer:?}"))).await;
                }
                Some(reply) => return reply,
            }
        }
        unreachable!("there is somebody to ask")
    }

    /// Repeats a request until the replica says that it is stored, with these words in its response. Returns the response.
    pub async fn accepted(&self, at: SocketAddr, path: &str, id: &str, body: &str, words: &str) -> String {
        let ask = async || self.ask(Method::POST, at, path, id, body).await.expect("it listens");
        wait_for_value(ask, |(status, said)| *status == 202 && said.contains(words)).await.1
    }
}
