//! Runs a workload of keys through Oarlock's client library, with all endpoints and its default settings.
//!
//! One operation of the history is then a whole call, with all its retries and hedged copies. So the workload's checks
//! find a write that ran twice, and one that ran although the library said that nothing was done.

use super::{Workload, WorkloadContext};
use crate::door::ClientApi;
use futures::future::BoxFuture;

/// A workload whose clients use the library. Its final reads still ask each member directly.
pub(super) struct ThroughLibrary<W> {
    pub(super) name: &'static str,
    pub(super) workload: W,
}

impl<W: Workload> Workload for ThroughLibrary<W> {
    fn name(&self) -> &'static str {
        self.name
    }
    fn about(&self) -> &'static str {
        "the workload without `library-`, through the client library: retries and hedging change no outcome"
    }
    fn apis(&self) -> &'static [ClientApi] {
        &[ClientApi::Native]
    }
    fn client(&self, context: WorkloadContext) -> BoxFuture<'static, ()> {
        self.workload.client(context.through_library())
    }
    fn finish(&self, context: WorkloadContext) -> BoxFuture<'static, ()> {
        self.workload.finish(context)
    }
    fn checks(&self) -> &'static [&'static str] {
        self.workload.checks()
    }
}
