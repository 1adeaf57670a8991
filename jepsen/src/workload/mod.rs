//! Workloads: the operations that clients send during a run, with one workload per file.
//!
//! Several clients run a workload at the same time while faults begin and end. After the last fault, the workload reads
//! the result, and the workload's checks judge the history.

mod append;
mod bank;
mod context;
mod counter;
pub mod databases;
mod election;
mod holding;
mod ids;
mod library;
mod lock;
mod once;
mod pipeline;
mod pool;
mod queue;
mod register;
mod semaphore;
mod session;
mod set;
mod snapshot;
mod through_library;
mod transfer;
mod watch;

pub use context::{Address, Deadline, SharedRunSettings, WorkloadContext};

use crate::cluster::Kind;
use crate::door::ClientApi;
use crate::nemesis::FaultEnvironment;
use futures::future::{BoxFuture, LocalBoxFuture};
use oarlock_faults::history::{Failure, FailureKind};
use through_library::ThroughLibrary;

/// Operations of clients that test a promise, with the checks that judge them.
pub trait Workload: Send + Sync {
    /// Returns the name. Without the prefix `library-`, it is also the name of the file.
    fn name(&self) -> &'static str;

    /// Describes the workload and its promise in one sentence.
    fn about(&self) -> &'static str;

    /// Returns the protocols that support the workload.
    fn apis(&self) -> &'static [ClientApi];

    /// Explains what this machine lacks for the workload, and how to get it.
    fn lacking(&self) -> Option<String> {
        None
    }

    /// Returns flags that the servers need for the workload.
    fn flags(&self, _kind: Kind) -> Vec<String> {
        Vec::new()
    }

    /// Prepares the cluster before the clients start.
    fn prepare(&self, _context: WorkloadContext) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Runs one client until the run is over.
    fn client(&self, context: WorkloadContext) -> BoxFuture<'static, ()>;

    /// Reads the result through one member after all faults and clients have ended.
    fn finish(&self, _context: WorkloadContext) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Acts on the whole cluster at the very end, after the last reads.
    fn epilogue<'f>(
        &'f self,
        _field: &'f mut FaultEnvironment,
        _common: &'f SharedRunSettings,
    ) -> LocalBoxFuture<'f, ()> {
        Box::pin(async {})
    }

    /// Returns the names of the checks that judge the workload.
    fn checks(&self) -> &'static [&'static str];
}

/// Returns all workloads.
pub fn all() -> Vec<Box<dyn Workload>> {
    vec![
        Box::new(register::Register::default()),
        Box::new(append::Append::default()),
        Box::new(set::Set::default()),
        Box::new(counter::Counter::default()),
        Box::new(ThroughLibrary { name: "library-register", workload: register::Register::default() }),
        Box::new(ThroughLibrary { name: "library-counter", workload: counter::Counter::default() }),
        Box::new(ids::Ids::default()),
        Box::new(bank::Bank),
        Box::new(watch::Watches::default()),
        Box::new(session::Sessions::default()),
        Box::new(lock::Lock::default()),
        Box::new(semaphore::Semaphore::default()),
        Box::new(election::Election::default()),
        Box::new(pool::Pool::default()),
        Box::new(queue::Queue::default()),
        Box::new(once::Once::default()),
        Box::new(snapshot::Snapshot::default()),
        Box::new(transfer::Transfer::default()),
        Box::new(pipeline::Pipeline::default()),
    ]
}

/// Returns the workload with this name.
pub fn by_name(name: &str) -> Option<Box<dyn Workload>> {
    all().into_iter().find(|workload| workload.name() == name)
}

/// Creates the failure of an operation that the client did not attempt, so that nothing was changed.
fn refused(why: &str) -> Failure {
    Failure::new(FailureKind::Rejected, why)
}

/// Creates the failure of an operation with a response that makes no sense.
fn untyped(why: &str) -> Failure {
    Failure::new(FailureKind::Untyped, why)
}
