//! Tests of etcd's API, as its clients and tools use it.

mod cluster;
mod kv;
mod large;
mod lease;
mod moving;
mod recipes;
mod reused_names;
mod watch;
mod watch_load;
mod watch_memory;
