//! Locks and semaphores: granted in order of arrival, owned by a session, with fencing tokens.
//!
//! ```no_run
//! use oarlock_client::Client;
//! use std::time::Duration;
//!
//! # async fn example(client: Client) -> oarlock_client::Result<()> {
//! let session = client.session().open().await?;
//! let hold = session.mutex("printer").metadata("host 7").acquire().await?;
//! // The log refuses this write if the lock is lost by then.
//! client.put("/printer/job", "42").guard(hold.guard()).await?;
//! tokio::select! {
//!     lost = hold.lost() => eprintln!("stop everything: {lost}"),
//!     () = tokio::time::sleep(Duration::from_secs(1)) => hold.release().await?,
//! }
//!
//! match session.semaphore("licences", 5).weight(2).try_acquire().await? {
//!     Ok(two) => two.release().await?,
//!     Err(busy) => println!("taken by {} holders", busy.holders.len()),
//! }
//! let both = session.mutex("a").and(session.mutex("b")).acquire_timeout(Duration::from_secs(3));
//! let _both_or_none = both.await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What can go wrong
//! A holder whose session is not confirmed any more may continue until [`Hold::valid_for`] is zero. Until then, the
//! lock is not granted to others, provided that clocks run at about the same rate. So a holder that stops in time never
//! overlaps with its successor. A holder that was paused may not stop in time; its fencing token protects against that.
//! Add [`Hold::guard`] to every write, and give [`Hold::token`] to resources outside of the cluster, which remember the
//! highest token that they have seen ([`FencingGate`](crate::FencingGate)).
//!
//! To use a lock, a user needs the permissions to write its name, for acquiring it, and to read its name, for noticing
//! its loss.
//!
//! Modules in reading order: `request` (what to lock), `waiting` and `hold` (its result), `claim`,
//! `claim_status` (the state of a claim, computed from events), `claim_task` (the task behind a claim),
//! `info` and `locks` (queries).

mod claim;
mod claim_status;
mod claim_task;
mod hold;
mod info;
mod locks;
mod request;
mod waiting;

pub use claim::{Claim, LossCause, Lost, RevocationRequest};
pub(crate) use claim_task::ClaimRequest;
pub use hold::Hold;
pub use info::{Mode, ObjectInfo, ObjectKind, ObjectSummary, Place, PlaceState, Wait, WaitGraph};
pub use locks::Locks;
pub use request::{Busy, Lock, ReadWrite};
pub use waiting::Waiting;
