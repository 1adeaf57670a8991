//! Elections: one leader among candidates with priorities, with a fencing token. Every client can observe the leader.
//!
//! ```no_run
//! use futures::StreamExt;
//! use oarlock_client::{Client, Observed};
//!
//! # async fn example(client: Client) -> oarlock_client::Result<()> {
//! let session = client.session().open().await?;
//! let leadership = session.election("scheduler").campaign("10.0.0.7:80").await?;
//! client.put("/schedule/1", "now").guard(leadership.guard()).await?;
//!
//! let mut observed = client.election("scheduler").observe();
//! while let Some(seen) = observed.next().await {
//!     match seen? {
//!         Observed::Leader(leader) => println!("{:?} leads", leader.value),
//!         Observed::Vacant => println!("nobody leads"),
//!     }
//! }
//! leadership.resign().await?;
//! # Ok(())
//! # }
//! ```
//!
//! A leader continues to lead while its session is in jeopardy, until [`Leadership::valid_for`] is zero. So a failover
//! of the cluster does not cause a failover of the application. The section on what can go wrong in
//! [`lock`](crate::lock) also applies to elections.

mod campaign;
mod fallback;
mod leadership;
mod observe;

pub use campaign::{Campaign, Candidate, Election};
pub use leadership::Leadership;
pub use observe::{Leader, Observation, Observed, Observer};
