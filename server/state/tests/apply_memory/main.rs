//! Measures the memory of writes and reads over large records, and compares it with the estimates.

mod filled;
mod locks;
mod meter;
mod past;
mod reads;
mod sessions;
mod writes;
