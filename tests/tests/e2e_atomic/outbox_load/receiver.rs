//! Webhook that counts messages, checks their order, and lags, hangs or postpones as the topic says.

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Topic whose messages get no answer while [`CountingReceiver::is_hanging`] is set.
pub const HANGS: &str = "hangs";
/// Topic whose messages are always postponed.
pub const POSTPONED: &str = "postponed";
/// Topic whose messages are only counted. Any other topic is the version of the message's key.
pub const PLAIN: &str = "plain";
/// Time for an answer while the receiver lags on purpose.
const LAG: Duration = Duration::from_millis(50);

/// State of the webhook, which the test shares.
#[derive(Default)]
pub struct CountingReceiver {
    /// Number of versions that writers have committed.
    pub written: AtomicUsize,
    /// Number of different versions that have arrived.
    pub versions: AtomicUsize,
    /// Number of versions that have arrived after a higher one of their key.
    pub late: AtomicUsize,
    pub plain: AtomicUsize,
    /// Number of attempts with the topics [`HANGS`] and [`POSTPONED`].
    pub troubled: AtomicUsize,
    pub is_lagging: AtomicBool,
    pub is_hanging: AtomicBool,
    by_key: Mutex<HashMap<String, BTreeSet<u64>>>,
}

impl CountingReceiver {
    /// Starts the webhook, and returns it with its address.
    pub async fn start() -> (Arc<Self>, String) {
        let receiver = Arc::new(Self::default());
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}/", socket.local_addr().expect("it is bound"));
        let routes = Router::new().route("/", post(receive)).with_state(receiver.clone());
        tokio::spawn(axum::serve(socket, routes).into_future());
        (receiver, url)
    }

    fn note_version(&self, key: &str, version: u64) {
        let mut by_key = self.by_key.lock().expect("no holder panics");
        let versions = by_key.entry(key.to_owned()).or_default();
        let is_late = versions.last().is_some_and(|last| *last > version);
        if versions.insert(version) {
            self.late.fetch_add(usize::from(is_late), Relaxed);
            self.versions.fetch_add(1, Relaxed);
        }
    }

    /// Returns whether the backlog is smaller than it should be. It is a few hundred rows and several pages in turn.
    fn is_too_fast(&self) -> bool {
        let written = self.written.load(Relaxed);
        let wanted = if (written / 20_000).is_multiple_of(2) { 400 } else { 5000 };
        self.is_lagging.load(Relaxed) && written < self.versions.load(Relaxed) + wanted
    }
}

async fn receive(State(receiver): State<Arc<CountingReceiver>>, headers: HeaderMap) -> StatusCode {
    let header = |name: &str| headers[name].to_str().expect("it is percent-encoded");
    match header("oarlock-topic") {
        PLAIN => {
            receiver.plain.fetch_add(1, Relaxed);
        }
        POSTPONED => {
            receiver.troubled.fetch_add(1, Relaxed);
            return StatusCode::SERVICE_UNAVAILABLE;
        }
        HANGS => {
            receiver.troubled.fetch_add(1, Relaxed);
            while receiver.is_hanging.load(Relaxed) {
                tokio::time::sleep(LAG).await;
            }
        }
        version => {
            // A receiver that waited for the backlog could wait forever, when all writers are slow.
            for _ in 0..10 {
                if receiver.is_too_fast() {
                    tokio::time::sleep(LAG).await;
                }
            }
            receiver.note_version(header("oarlock-key"), version.parse().expect("a version"));
        }
    }
    StatusCode::NO_CONTENT
}
