//! Recipes: common building blocks that use keys, sessions and watches.
//!
//! Recipes only use the public API of this crate, so you can write your own with the same guarantees. Each module
//! documents its model, its keys, its guarantees, and its behaviour when a process dies.
//!
//! | you want | recipe |
//! | --- | --- |
//! | a range of keys in memory, always up to date | [`informer`] |
//! | hold processes back until something is done | [`barrier`] |
//! | start together and finish together | [`double_barrier`] |
//! | wait for a number of arrivals | [`latch`] |
//! | a number that many clients change | [`counter`] |
//! | unique ids | [`ids`] |
//! | the members of a group, with their states | [`group`] |
//! | configuration with versions, rollback and rollout | [`document`] |
//! | a queue of jobs for several workers | [`queue`] |
//! | a task that runs in one process at a time | [`singleton`] |
//! | a task that runs at scheduled times | [`cron`] |

pub mod barrier;
pub(crate) mod common;
pub mod counter;
pub mod cron;
pub mod document;
pub mod double_barrier;
pub mod group;
pub mod ids;
pub mod informer;
pub mod latch;
pub mod queue;
pub mod singleton;

pub use barrier::Barrier;
pub use common::Via;
pub use counter::{Counter, MaxRegister};
pub use cron::CronTask;
pub use document::Document;
pub use double_barrier::DoubleBarrier;
pub use group::Group;
pub use ids::Ids;
pub use informer::Informer;
pub use latch::Latch;
pub use queue::Queue;
pub use singleton::Singleton;
