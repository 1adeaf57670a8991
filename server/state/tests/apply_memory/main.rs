//! Measures the memory of writes and reads over large records, and compares it with the estimates.
//! Also checks which entries need more than a round.

mod filled;
mod heavy_cases;
mod locks;
mod meter;
mod past;
mod reads;
mod rounds;
mod sessions;
mod writes;
