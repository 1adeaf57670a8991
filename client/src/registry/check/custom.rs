//! Probes that are functions of the program.

use futures::future::BoxFuture;
use std::fmt::{self, Debug, Formatter};
use std::sync::Arc;

type ProbeFunction = dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync;

/// A function that probes an instance, with a name for messages. Only its clones are equal to it.
#[derive(Clone)]
pub(in crate::registry) struct CustomProbe {
    pub(super) name: String,
    pub(super) function: Arc<ProbeFunction>,
}

impl Debug for CustomProbe {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "CustomProbe({:?})", self.name)
    }
}

impl PartialEq for CustomProbe {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.function, &other.function)
    }
}

impl Eq for CustomProbe {}
