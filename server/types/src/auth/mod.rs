//! Users, roles and permissions: changes, queries, replies, and the caller of a request.

mod access;
mod audit;
pub mod caller;
mod denial;
pub mod duty;
pub mod kind;
pub mod op;
pub mod query;
pub mod rejection;
pub mod required_right;
mod size;

pub use caller::{Caller, Principal};
pub use denial::{Denial, MissingAccess};
pub use duty::Duty;
pub use kind::{ResourceKind, SERVICES};
pub use op::{AuthOp, AuthSecret, Password, Permission, Right};
pub use query::{AccessExplanation, AuthQuery, AuthReply, RoleInfo, UserInfo};
pub use rejection::AuthRejection;
pub use required_right::RequiredRight;

/// Name of the user that must exist while authentication is on.
pub const ROOT_USER: &str = "root";
/// Name of the role that permits everything.
pub const ROOT_ROLE: &str = "root";
