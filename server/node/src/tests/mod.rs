//! Tests of whole members, which run step by step on one thread. They check what doors see.

mod admin;
mod cluster;
mod failover;
mod heavy;
mod reads;
mod sessions;
mod slow_members;
mod upgrade;
mod watches;
mod writes;
