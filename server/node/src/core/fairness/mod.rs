//! Sharing of a member's queues and time between tenants.

pub mod fair_queue;
pub mod queue_budget;
pub mod tenants;
