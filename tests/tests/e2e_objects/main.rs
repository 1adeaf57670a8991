//! Tests of locks, elections, pools, queues and services, through the client library and over HTTP.

mod composed;
mod discovery;
mod fleet;
mod following;
mod interruptions;
mod locks;
mod offline;
mod pools;
mod queue_wake_ups;
mod recipes;
mod registry;
mod rest;
mod schedules;
mod shutdown;
mod sites;
