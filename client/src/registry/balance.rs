//! Client-side load balancing for gRPC: a tonic channel that distributes its calls over the instances of a service, and
//! a stream of URIs for other libraries.
//!
//! ```no_run
//! use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
//!
//! # async fn example(client: oarlock_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let resolver = client.registry().resolver("web").start().await?;
//! let mut web = HealthClient::new(resolver.channel());
//! web.check(HealthCheckRequest::default()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! tonic picks among all endpoints that it was given, including those whose process has just died. So this module keeps
//! a **lifeline** to each usable instance: an idle TCP connection. It breaks within milliseconds after the process has
//! died, long before the instance's session expires. tonic gets an instance only while its lifeline is connected. Calls
//! that are in flight when a process dies fail, as with any balancer; repeat them once, a moment later, if they can be
//! repeated.
//!
//! The channel uses the instances that the resolver selects by health, tags and zone. It spreads calls evenly
//! and ignores weights, except that instances of weight 0 are left out. While no instance is usable, calls
//! wait for one, or for their own timeout.
//!
//! If the last instances disappear because their sessions expire, they may only be cut off from the cluster. The
//! channel then keeps them while they accept connections, until another instance is usable.

use super::listing::Listed;
use super::resolver::Resolver;
use futures::{Stream, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::transport::channel::Change;
use tonic::transport::{Channel, Endpoint};

/// Capacity of the queue of changes to tonic.
const CHANGES_MAX: usize = 64;
/// Time limit for a connection to an instance.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// First and longest pause between attempts to reach an instance; pauses double.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

impl Resolver {
    /// Creates a channel to the usable instances, with plain HTTP/2. The channel and its clones keep the resolver
    /// running.
    pub fn channel(&self) -> Channel {
        let (channel, changes) = Channel::balance_channel(CHANGES_MAX);
        let task = EndpointFeeder {
            resolver: self.clone(),
            changes,
            lifelines: BTreeMap::new(),
            expired: BTreeSet::new(),
        };
        tokio::spawn(task.run());
        channel
    }

    /// Returns a stream with the list of the usable instances' URIs, for example `http://10.0.0.7:8080`: first the
    /// current list, and then a new list after each change. Use it in resolvers of other gRPC libraries.
    pub fn uris(&self) -> impl Stream<Item = Vec<String>> + Send + Unpin + use<> {
        let ticks = self.ticks();
        let state = (self.clone(), ticks, None);
        let changes = futures::stream::unfold(state, |(resolver, mut ticks, sent)| async move {
            loop {
                ticks.mark_unchanged();
                let uris: Vec<String> =
                    resolver.usable().into_iter().map(|listed| key_of(listed).1).collect();
                if sent.as_ref() != Some(&uris) {
                    return Some((uris.clone(), (resolver, ticks, Some(uris))));
                }
                resolver.changed(&mut ticks).await;
            }
        });
        changes.boxed()
    }
}

fn key_of(listed: Listed) -> EndpointKey {
    (listed.id, format!("http://{}", listed.record.authority()))
}

/// Name and URI of an instance. An instance with a new address is a new endpoint.
type EndpointKey = (String, String);

/// Task that keeps tonic's set of endpoints up to date with the resolver.
struct EndpointFeeder {
    resolver: Resolver,
    changes: mpsc::Sender<Change<EndpointKey, Endpoint>>,
    lifelines: BTreeMap<EndpointKey, Lifeline>,
    /// Instances with expired sessions, which are used because no other one is usable.
    expired: BTreeSet<EndpointKey>,
}

struct Lifeline {
    task: JoinHandle<()>,
    /// True if tonic has the endpoint.
    is_offered: bool,
}

impl Drop for Lifeline {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Change of a lifeline.
struct LifelineChange {
    key: EndpointKey,
    holds: bool,
}

impl EndpointFeeder {
    /// Runs until the channel is dropped.
    async fn run(mut self) {
        let mut ticks = self.resolver.ticks();
        let (sender, mut changes) = mpsc::channel(CHANGES_MAX);
        loop {
            ticks.mark_unchanged();
            if self.update_lifelines(&sender).await.is_none() {
                return;
            }
            let running = tokio::select! {
                () = self.resolver.changed(&mut ticks) => Some(()),
                Some(change) = changes.recv() => self.handle_change(change).await,
                () = self.changes.closed() => None,
            };
            if running.is_none() {
                return;
            }
        }
    }

    /// Starts and ends lifelines after a change of the selection. Returns `None` if the channel was dropped.
    async fn update_lifelines(&mut self, changes: &mpsc::Sender<LifelineChange>) -> Option<()> {
        let wanted = self.wanted();
        let gone: Vec<EndpointKey> =
            self.lifelines.keys().filter(|key| !wanted.contains(key)).cloned().collect();
        for key in gone {
            if self.lifelines.remove(&key).is_some_and(|lifeline| lifeline.is_offered) {
                // tonic finishes the calls that are in flight there.
                self.changes.send(Change::Remove(key)).await.ok()?;
            }
        }
        for key in wanted {
            self.lifelines.entry(key.clone()).or_insert_with(|| {
                let task = tokio::spawn(hold(key, changes.clone()));
                Lifeline { task, is_offered: false }
            });
        }
        Some(())
    }

    /// Returns the usable instances. If there is none, returns those that have expired and may be alive.
    fn wanted(&mut self) -> BTreeSet<EndpointKey> {
        let usable: BTreeSet<EndpointKey> = self.resolver.usable().into_iter().map(key_of).collect();
        if !usable.is_empty() {
            self.expired.clear();
            return usable;
        }

        // The resolver forgets an expired instance after a minute. It stays here for as long as it is connected.
        let listed = self.resolver.table().instances;
        self.expired.retain(|key| {
            let is_connected = self.lifelines.get(key).is_some_and(|lifeline| lifeline.is_offered);
            is_connected && listed.iter().all(|instance| instance.id != key.0)
        });
        self.expired.extend(self.resolver.expired().into_iter().map(key_of));
        self.expired.clone()
    }

    async fn handle_change(&mut self, LifelineChange { key, holds }: LifelineChange) -> Option<()> {
        // The lifeline was removed in the meantime.
        let Some(lifeline) = self.lifelines.get_mut(&key) else { return Some(()) };
        if lifeline.is_offered == holds {
            return Some(());
        }
        lifeline.is_offered = holds;
        let change = match Endpoint::from_shared(key.1.clone()) {
            Ok(endpoint) if holds => {
                let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true);
                Change::Insert(key, endpoint)
            }
            Ok(_) => Change::Remove(key),
            // An address that is not valid in a URI cannot be called.
            Err(_) => return Some(()),
        };
        self.changes.send(change).await.ok()
    }
}

/// Keeps a connection to an instance open, and reports when it breaks and when it is restored.
async fn hold(key: EndpointKey, changes: mpsc::Sender<LifelineChange>) {
    let address = key.1.trim_start_matches("http://").to_owned();
    let tell = |holds| changes.send(LifelineChange { key: key.clone(), holds });
    let mut pause = PAUSE;
    loop {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&address)).await;
        let Ok(Ok(socket)) = connected else {
            if tell(false).await.is_err() {
                return;
            }
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.5))).await;
            pause = (pause * 2).min(PAUSE_MAX);
            continue;
        };
        if tell(true).await.is_err() {
            return;
        }
        let begun = tokio::time::Instant::now();
        until_closed(socket).await;
        if begun.elapsed() > PAUSE_MAX {
            // The server may close idle connections. Reconnect before reporting a failure.
            pause = PAUSE;
            continue;
        }
        if tell(false).await.is_err() {
            return;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Reads and discards data until the other side closes the connection.
async fn until_closed(mut socket: TcpStream) {
    let mut scrap = [0; 256];
    while let Ok(1..) = socket.read(&mut scrap).await {}
}
