//! Conversion between the messages of the native API and the server's own types, with one file for each
//! subject.
//!
//! Requests are validated here and nowhere else: required fields, limits, and known enum values. Whether a
//! valid request can be executed is for the state to decide. Replies are matched exhaustively, so that the
//! compiler reports a new kind of reply that has no conversion.

pub mod auth;
pub mod key;
pub mod member;
pub mod outcome;
pub mod quota;
pub mod range;
pub mod read;
pub mod session;
pub mod site;
pub mod txn;
pub mod watch;
pub mod write;
pub mod znode;

#[cfg(test)]
pub(super) mod tests;

use oarlock_node::core::request::Refusal;

/// A converted request, or a refusal that says what is wrong with it.
pub type Form<T> = Result<T, Refusal>;

/// Creates the refusal of a malformed request. `what` says what is wrong, and how it should be.
pub fn invalid(what: impl Into<String>) -> Refusal {
    Refusal::Invalid { what: what.into() }
}

/// Converts an enum value from its number in the message.
pub fn known<T: TryFrom<i32>>(number: i32, field: &str) -> Form<T> {
    T::try_from(number).map_err(|_| unknown(number, field))
}

/// Refusal of a number that no value of an enumeration has.
fn unknown(number: i32, field: &str) -> Refusal {
    invalid(format!("{field} {number} is not known to this version; upgrade the server or ask for less"))
}
