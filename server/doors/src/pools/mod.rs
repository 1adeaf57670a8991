//! Planner for shard pools: applies [placement](oarlock_state::pool::placement) to the pools of the cluster.
//!
//! Every member runs a planner on top of [`Handle`](oarlock_node::shell::handle::Handle), but only the leader's is
//! active. It watches all pools. When one changes, it reads the pool, computes the next steps on a separate
//! thread, and proposes them together with the revision that they were computed from. If the pool has changed
//! meanwhile, the state rejects the plan, and the planner computes a new one. So a slow or late planner, or two
//! of them after an election, can do no harm.
//!
//! [`schedule`] schedules the work and has no clock; [`pools_watch`] watches the pools; [`planner`] runs the tasks.

pub mod planner;
mod pools_watch;
pub mod schedule;
