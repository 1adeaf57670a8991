//! Client connections, from the listener to the call: HTTP/1, HTTP/2 and gRPC, memory limits and health checks.

pub mod call_counter;
mod charged_body;
pub mod grpc;
pub mod h2;
pub mod health;
pub mod http;
pub mod listener;
pub mod memory_budget;
pub mod meter;
pub mod origin;
pub mod pace;
pub mod snapshots;
pub mod socket;
pub mod spare;
pub mod stream_codec;
pub mod unary;
pub mod waiting_calls;
