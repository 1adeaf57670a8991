//! Service discovery: instances register with health checks, and clients find them.
//!
//! An instance is an ephemeral key with a record in JSON ([`oarlock_proto::registry`]). Discovery needs no
//! special support in the cluster: it consists of sessions, checks, and caches of a range of keys.
//!
//! ```no_run
//! use oarlock_client::registry::{Check, Instance};
//! use oarlock_client::Client;
//! use std::time::Duration;
//!
//! # async fn example() -> oarlock_client::Result<()> {
//! let client = Client::connect(["http://127.0.0.1:2379"]).await?;
//!
//! // Where the service runs:
//! let here = Instance { zone: "a".into(), ..Instance::new("10.0.0.7", 8080) };
//! let check = Check::http("http://127.0.0.1:8080/healthz");
//! let registration = client.registry().register("web", "7", here).check(check).start().await?;
//!
//! // Where it is used:
//! let resolver = client.registry().resolver("web").zone("a").start().await?;
//! if let Some(pick) = resolver.pick() {
//!     println!("calling {}", pick.authority());
//! }
//!
//! // Before the service ends: no new work, then out.
//! registration.drain().await?;
//! tokio::time::sleep(Duration::from_secs(5)).await;
//! registration.deregister().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Failure model
//! * An instance that dies disappears when its session ends: within the session's timeout, or at once if it
//!   deregisters. Its checks detect when it hangs.
//! * A [`Registration`] whose session is lost opens another one, and registers again.
//! * A [`Resolver`] answers from memory. While the cluster is unreachable it keeps the last table and shows
//!   its [age](Resolver::age). It can also keep the table in a file over restarts.
//! * A resolved instance may die a moment later. Callers report failures ([`Pick::failed`]) and try the next
//!   instance.
//!
//! Modules in reading order: [`registration`], [`check`], [`resolver`], [`balance`], [`names`].

pub mod balance;
pub mod check;
mod desired;
mod listing;
pub mod names;
pub mod registration;
mod registration_task;
pub mod resolver;

pub use check::Check;
pub use listing::Listed;
pub use names::{NameStatus, PointName};
pub use oarlock_proto::registry::{Health, Instance};
pub use registration::{Register, Registration, RegistrationState};
pub use resolver::{Change, Pick, Policy, Resolver, ResolverBuilder, Table};

use crate::client::Client;
use crate::error::{Error, Result};
use crate::session::Session;
use oarlock_proto::registry::is_name;
use registration_task::SessionSource;
use std::time::Duration;

/// Default timeout of the session that a registration opens itself.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Registry of the services in a cluster. Cheap to clone.
#[derive(Clone)]
pub struct Registry {
    client: Client,
}

impl Client {
    /// Returns the registry of the services in this cluster.
    pub fn registry(&self) -> Registry {
        Registry { client: self.clone() }
    }
}

impl Registry {
    /// Registers an instance with a separate session, which is replaced whenever it is lost: `registry.register("web",
    /// "7", Instance::new("10.0.0.7", 8080)).start().await?`. The names of service and instance must be valid DNS
    /// labels. If two processes register the same instance, for example after a restart, the later one takes over, and
    /// the earlier registration ends.
    pub fn register(&self, service: &str, instance: &str, record: Instance) -> Register {
        let source = SessionSource::Own { client: self.client.clone(), timeout: TIMEOUT };
        Register::new(source, service, instance, record)
    }

    /// Returns a resolver for a service, which keeps its instances up to date:
    /// `registry.resolver("web").start().await?`.
    pub fn resolver(&self, service: &str) -> ResolverBuilder {
        ResolverBuilder::new(self.client.clone(), service)
    }
}

impl Session {
    /// Registers an instance with this session. The instance disappears when the session ends, and is not registered
    /// again. See [`Registry::register`].
    pub fn register(&self, service: &str, instance: &str, record: Instance) -> Register {
        Register::new(SessionSource::Given(self.clone()), service, instance, record)
    }
}

/// Rejects an invalid name of a service or an instance.
fn check_name(what: &str, name: &str) -> Result<()> {
    if is_name(name) {
        return Ok(());
    }
    let message = format!(
        "{what} {name:?} must be 1 to 63 of the letters a-z, digits and hyphens, without a hyphen at either end"
    );
    Err(Error::Invalid { message })
}
