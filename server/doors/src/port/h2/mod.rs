//! HTTP/2 on the client port.
//!
//! Each connection is one task. The unary calls in its [`CallTable`] need no task of their own: they wait in a slab for
//! the node's replies, and all responses of one round are written together. Short calls even bypass the `h2` crate.
//! Every other request gets its own task and goes to the router, as in any web server.
//!
//! | file | purpose |
//! | --- | --- |
//! | `connection` | task of a connection, which takes requests and sends responses |
//! | `table` | calls that are served without a task of their own |
//! | `fast_path` | fast path for short calls of the table, without the `h2` crate |
//! | `request_reader` | unary requests that have not arrived completely |
//! | `response` | responses of unary calls that came through `h2` |
//! | `unary_body` | bytes of a response, which may be encoded in parts |
//! | `frame` | frames around gRPC messages |
//! | `replies` | queue of the node's replies to a connection |
//! | `bridge` | requests that go to the router, and their responses |
//! | `keep_alive` | pings that detect vanished clients |

mod bridge;
mod connection;
mod fast_path;
mod frame;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod keep_alive;
mod replies;
mod request_reader;
mod response;
mod table;
#[cfg(test)]
mod tests;
mod unary_body;

pub use connection::{Http2Error, Services, serve};
pub use frame::Limit;
pub use table::CallTable;
pub use unary_body::UnaryBody;
