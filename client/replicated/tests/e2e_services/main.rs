//! End-to-end tests of replicated services and shims, with real clusters and real services. The tests kill any of the
//! processes.

mod agent;
mod harness;
mod replicas;
mod shim;
mod shops;
mod work;
