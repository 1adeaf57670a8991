//! A cluster of replicas in one process, driven by the golden scripts in `server/node/scripts/replica`.

#[cfg(test)]
mod chaos;
mod memory_log;
#[cfg(test)]
mod network;
#[cfg(test)]
mod node;
mod sampling;
#[cfg(test)]
mod script;

pub(crate) use memory_log::MemoryLog;
pub(super) use sampling::{learner, put, voter};
