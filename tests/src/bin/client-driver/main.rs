//! Driver of the Rust client for the scenario suite. `tests/clients/README.md` defines its protocol.
//!
//! It uses only the public API. Where the other clients hide sessions from the program, this driver does what a Rust
//! program has to do: it opens a session, replaces a lost one, and repeats what was waiting.

mod connection;
mod holds;
mod keys;
mod locks;
mod memberships;
mod protocol;
mod shards;
mod streams;
mod work;

use connection::DriverConnection;
use holds::NamedHold;
use memberships::DriverMembership;
use protocol::{CallFailure, CallOutcome, DriverCall, NameTable};
use serde_json::json;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use streams::{DriverStream, DriverView};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use work::WorkPlan;

/// Age at which a view counts as a problem.
const VIEW_AGE_MAX: Duration = Duration::from_secs(15);

/// The client, and the results that the runner has named.
#[derive(Default)]
struct ScenarioDriver {
    connection: OnceLock<Arc<DriverConnection>>,
    holds: Arc<NameTable<NamedHold>>,
    streams: NameTable<DriverStream>,
    views: NameTable<DriverView>,
    memberships: NameTable<DriverMembership>,
}

#[tokio::main(worker_threads = 2)]
async fn main() {
    log::set_logger(&protocol::WarningLog).expect("no other logger is set");
    log::set_max_level(log::LevelFilter::Warn);

    let driver = Arc::new(ScenarioDriver::default());
    let terminate = signal(SignalKind::terminate()).expect("the runtime handles signals");
    tokio::spawn(driver.clone().shut_down_at(terminate));

    let mut cancellations: HashMap<u64, oneshot::Sender<()>> = HashMap::new();
    let mut lines = input_lines();
    while let Some(line) = lines.recv().await {
        let call = DriverCall::parse(&line);
        if call.name() == "cancel" {
            let target = call.number("target").map(|target| cancellations.remove(&target));
            call.answer(target.map(|cancellation| {
                let _ = cancellation.map(|cancellation| cancellation.send(()));
                json!({})
            }));
            continue;
        }
        let (cancellation, cancelled) = oneshot::channel();
        if call.flag("cancellable") {
            cancellations.retain(|_, cancellation| !cancellation.is_closed());
            cancellations.insert(call.id(), cancellation);
        }
        let driver = driver.clone();
        tokio::spawn(async move {
            let outcome = tokio::select! {
                biased;
                outcome = driver.execute(&call) => outcome,
                Ok(()) = cancelled => Err(CallFailure::Cancelled),
            };
            call.answer(outcome);
        });
    }
    // Returning would drop the holds, which releases them.
    std::process::exit(0);
}

/// Reads standard input in a thread of its own.
fn input_lines() -> mpsc::UnboundedReceiver<String> {
    let (sender, lines) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    lines
}

impl ScenarioDriver {
    async fn shut_down_at(self: Arc<Self>, mut signal: Signal) {
        signal.recv().await;
        if let Some(connection) = self.connection.get() {
            connection.shutdown(None).await;
        }
        std::process::exit(0);
    }

    async fn execute(&self, call: &DriverCall) -> CallOutcome {
        if call.name() == "connect" {
            let connection = Arc::new(DriverConnection::new(call)?);
            self.connection.set(connection).map_err(|_| CallFailure::driver("connect came twice"))?;
            return Ok(json!({}));
        }
        let connection = self.connection.get().ok_or_else(|| CallFailure::driver("connect must be first"))?;
        match call.name() {
            "close" => self.close(connection).await,
            "shutdown" => Ok(json!({ "finished": connection.shutdown(call.seconds("limit")?).await })),
            "health" => {
                let healthy = connection.client.health_problems(VIEW_AGE_MAX).is_empty();
                Ok(json!({ "ready": connection.client.is_ready(), "healthy": healthy }))
            }
            "check" => self.holds.get(call.text("hold")?)?.check().map(|()| json!({})),
            "release" => self.holds.get(call.text("hold")?)?.release().await,
            // A Rust client has no `close`. A program that closes its session and drops the client ends its calls.
            _ => tokio::select! {
                biased;
                () = connection.closed() => Err(CallFailure::Closed),
                outcome = self.execute_while_open(connection, call) => outcome,
            },
        }
    }

    async fn execute_while_open(&self, connection: &Arc<DriverConnection>, call: &DriverCall) -> CallOutcome {
        let client = &connection.client;
        let plan = || WorkPlan::new(client, &self.holds, call);
        match call.name() {
            "get" => keys::get(client, call).await,
            "range" => keys::range(client, call).await,
            "put" | "delete" | "add" | "cas" | "txn" => keys::write(client, &self.holds, call).await,
            "lock" | "read_lock" | "write_lock" | "semaphore" | "campaign" => {
                let grant = locks::acquire(connection, call).await?;
                let name = call.text("as")?;
                let hold = self.holds.insert(name, NamedHold::of_grant(grant));
                hold.report_loss(name);
                hold.report_stop(name);
                if !call.flag("unchecked") {
                    hold.keep_checking(name);
                }
                Ok(json!({ "token": hold.guard.revision }))
            }
            "proclaim" => self.holds.get(call.text("hold")?)?.proclaim(call.bytes("value")?).await,
            "check_token" => {
                let hold = self.holds.get(call.text("hold")?)?;
                Ok(json!({ "valid": client.check_token(&hold.guard).await? }))
            }
            "leader" => locks::leader(client, call).await,
            "lead" => work::lead(connection, plan()?, call).await,
            "enqueue" => work::enqueue(client, call).await,
            "work" => work::consume(connection, plan()?, call).await,
            "once" => work::once(connection, plan()?, call).await,
            "watch" => self.streams.store(call, DriverStream::watch(client, call).await?),
            "observe" => self.streams.store(call, DriverStream::observe(client, call)?),
            "next" => self.streams.get(call.text("stream")?)?.next().await,
            "cache" => self.views.store(call, DriverView::cache(client, call).await?),
            "resolve" => self.views.store(call, DriverView::resolve(client, call).await?),
            "routes" => self.views.store(call, DriverView::routes(client, call).await?),
            "read" => self.views.get(call.text("view")?)?.read(call),
            "create_pool" => shards::create_pool(client, call).await,
            "join_pool" => {
                let member = shards::join(connection.clone(), plan()?, call)?;
                self.memberships.store(call, DriverMembership::Pool(member))
            }
            "ephemeral" => self.memberships.store(call, DriverMembership::ephemeral(connection, call).await?),
            "register" => self.memberships.store(call, DriverMembership::register(connection, call).await?),
            "set_health" => self.memberships.get(call.text("handle")?)?.set_health(call).await,
            "leave" => self.memberships.get(call.text("handle")?)?.leave().await,
            other => Err(CallFailure::driver(format!("unknown call {other:?}"))),
        }
    }

    /// Closes the session, and ends the memberships that have sessions of their own.
    async fn close(&self, connection: &DriverConnection) -> CallOutcome {
        let memberships = self.memberships.all();
        let ended = futures::future::join_all(memberships.iter().map(|membership| membership.abandon()));
        let (closed, _) = tokio::join!(connection.close(), ended);
        closed?;
        Ok(json!({}))
    }
}
