//! Context of a workload's client: its member, its random generator, and the end of the run.

use crate::door::ClientApi;
use crate::door::{ANY_MEMBER, ClientResult, Door};
use oarlock_client::{Client, ClientBuilder};
use oarlock_faults::history::{Failure, Journal, Process};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Probability that a new client of the library replaces the old one before an operation. The library avoids a
/// member that has failed, whereas a new client begins at any member, also at one that is cut off.
const NEW_LIBRARY_CLIENT: f64 = 0.02;

/// A member that clients may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The member's name.
    pub node: String,
    /// URL of the member's client port.
    pub endpoint: String,
    /// URL for the run's protocol. It differs from `endpoint` if that protocol has a port of its own.
    pub api_endpoint: String,
}

/// Settings and channels that all clients of a run share.
#[derive(Clone)]
pub struct SharedRunSettings {
    /// Protocol of the clients.
    pub api: ClientApi,
    /// Time for which clients wait for a response.
    pub patience: Duration,
    /// Mean pause of a client between two operations.
    pub pace: Duration,
    /// Time for which the servers remember the writes of the library; `None` for its default.
    pub write_retention: Option<Duration>,
    /// Seed of all random choices.
    pub seed: u64,
    /// History of the run.
    pub journal: Journal,
    /// The current members.
    pub addresses: watch::Receiver<Arc<Vec<Address>>>,
    /// Own addresses of the clients, used in turn; empty if clients have none.
    pub own: Arc<Vec<IpAddr>>,
    /// True if the clients are to stop.
    pub over: watch::Receiver<bool>,
}

/// Context of one client.
pub struct WorkloadContext {
    /// Number of the client, from 0.
    pub number: usize,
    /// Shared settings and channels.
    pub common: SharedRunSettings,
    /// Random generator of the client.
    pub chance: StdRng,
    /// The client's identity in the history.
    pub process: Process,
    member_choice: MemberChoice,
    at: usize,
    /// The client of the last operation, and the endpoints that it was given.
    door: Option<(String, Door)>,
}

/// Way in which a client chooses the member for its next operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MemberChoice {
    Fixed,
    AnotherAfterFailure,
    ByLibrary,
}

impl WorkloadContext {
    /// Creates the context of a client. Every third client changes its member after a failure.
    pub fn new(common: SharedRunSettings, number: usize) -> Self {
        let seed = common.seed.wrapping_add((number as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let process = common.journal.process();
        let member_choice =
            if number % 3 == 2 { MemberChoice::AnotherAfterFailure } else { MemberChoice::Fixed };
        let chance = StdRng::seed_from_u64(seed);
        Self { number, common, chance, process, member_choice, at: number, door: None }
    }

    /// Lets [`run`](Self::run) use Oarlock's library, with all members.
    pub(super) fn through_library(self) -> Self {
        Self { member_choice: MemberChoice::ByLibrary, ..self }
    }

    /// Returns the library's default options, with the client's own address and the run's retention of writes.
    pub(super) fn library_builder(&self) -> ClientBuilder {
        let mut builder = Client::builder();
        if let Some(own) = self.own_address() {
            builder = builder.local_address(own);
        }
        if let Some(retention) = self.common.write_retention {
            builder = builder.remember_writes(Some(retention));
        }
        builder
    }

    /// Returns whether the run is over.
    pub fn is_over(&self) -> bool {
        *self.common.over.borrow()
    }

    /// Waits for the pause between two operations, or until the run is over.
    pub async fn pause(&mut self) {
        let pause = self.common.pace.mul_f64(self.chance.random_range(0.2..1.8));
        self.wait(pause).await;
    }

    /// Waits for this time, or until the run is over.
    pub async fn wait(&mut self, time: Duration) {
        let over = self.common.over.wait_for(|over| *over);
        let _ = tokio::time::timeout(time, over).await;
    }

    /// Returns the current member.
    pub fn address(&self) -> Address {
        let addresses = self.common.addresses.borrow();
        addresses[self.at % addresses.len()].clone()
    }

    /// Runs an operation, and records its beginning and end in the history, with `result` of the response. After a
    /// failure, the client may change its member.
    pub async fn run<T>(
        &mut self,
        f: &str,
        key: Option<&str>,
        input: Value,
        call: impl AsyncFnOnce(&mut Door) -> ClientResult<T>,
        result: impl FnOnce(&T) -> Value,
    ) -> ClientResult<T> {
        let address = self.target();
        let mut door = self.take_door(&address);
        let pending = self.process.invoke(f, key, input, &address.node);
        let answer = call(&mut door).await;
        pending.settle(answer.as_ref().map(result).map_err(Failure::clone));
        match &answer {
            Err(_) if self.member_choice == MemberChoice::AnotherAfterFailure => {
                self.at = self.chance.random_range(0..1 << 16)
            }
            Ok(_) | Err(_) => self.door = Some((address.endpoint, door)),
        }
        if answer.is_err() {
            // Without this pause, a client that fails at once would fill the history with failures.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        answer
    }

    /// Returns the member for the next operation. For the library, it is a list of all members.
    fn target(&self) -> Address {
        if self.member_choice != MemberChoice::ByLibrary {
            return self.address();
        }
        let members = self.common.addresses.borrow();
        let endpoints: Vec<&str> = members.iter().map(|member| member.endpoint.as_str()).collect();
        let endpoint = endpoints.join(",");
        Address { node: ANY_MEMBER.to_owned(), api_endpoint: endpoint.clone(), endpoint }
    }

    fn take_door(&mut self, address: &Address) -> Door {
        let uses_library = self.member_choice == MemberChoice::ByLibrary;
        let is_replaced = uses_library && self.chance.random_bool(NEW_LIBRARY_CLIENT);
        match self.door.take() {
            Some((endpoint, door)) if endpoint == address.endpoint && !is_replaced => door,
            _ if uses_library => {
                let client = self.library_builder().connect_lazy(address.endpoint.split(','));
                Door::library(client.expect("the members have valid URLs"))
            }
            _ => Door::new(self.common.api, &address.api_endpoint, self.own_address(), self.common.patience),
        }
    }

    /// Returns the address from which the client connects, if it has one of its own.
    pub fn own_address(&self) -> Option<IpAddr> {
        self.common.own.get(self.number % self.common.own.len().max(1)).copied()
    }

    /// Creates a context for the end of the run. The client stays with the member at this position, and waits longer
    /// for responses.
    pub fn last(mut common: SharedRunSettings, member: usize) -> Self {
        common.patience = common.patience.max(Duration::from_secs(10));
        common.own = Arc::new(Vec::new());
        let number = 1_000 + member;
        Self { member_choice: MemberChoice::Fixed, at: member, ..Self::new(common, number) }
    }
}

/// Deadline for operations that must succeed after the last fault: `while !done().await && deadline.again().await
/// {}`.
pub struct Deadline {
    deadline: Instant,
}

impl Deadline {
    /// Starts a deadline of half a minute.
    pub fn new() -> Self {
        Self { deadline: Instant::now() + Duration::from_secs(30) }
    }

    /// Waits a moment. Returns whether another attempt may be made.
    pub async fn again(&self) -> bool {
        tokio::time::sleep(Duration::from_millis(100)).await;
        Instant::now() < self.deadline
    }
}

impl Default for Deadline {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
impl WorkloadContext {
    /// Creates the context of a run that has no members, and writes its history to this file.
    pub(super) fn for_test(history: &std::path::Path, over: watch::Receiver<bool>) -> Self {
        use oarlock_faults::history::{FORMAT, Header};

        let header = Header {
            format: FORMAT,
            workload: "test".into(),
            nemesis: Vec::new(),
            api: ClientApi::Native.name().into(),
            server: "oarlock".into(),
            nodes: 1,
            seed: 1,
            seconds: 1,
            command: String::new(),
            began_unix_ms: 0,
        };
        let common = SharedRunSettings {
            api: ClientApi::Native,
            patience: Duration::from_secs(1),
            pace: Duration::ZERO,
            write_retention: None,
            seed: 1,
            journal: Journal::create(history, &header).expect("it is writable"),
            addresses: watch::channel(Arc::default()).1,
            own: Arc::default(),
            over,
        };
        Self::new(common, 0)
    }
}
