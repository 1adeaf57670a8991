//! Tests of whole members, which run step by step on one thread. They check what doors see.

mod admin;
mod careless_clients;
mod cluster;
mod failover;
mod freshness;
mod full_disks;
mod halts;
mod heavy;
mod message_rounds;
mod reads;
mod sessions;
mod slow_members;
mod upgrade;
mod watches;
mod writes;
