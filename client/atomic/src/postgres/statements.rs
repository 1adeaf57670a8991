//! Statements around the work of a branch: for Oarlock's own connections, and for programs that use theirs.

use crate::id::BranchName;
use crate::sql::{RECEIPTS, hex};
use std::time::Duration;

/// Statement that returns to the user who has logged in. A prepared branch belongs to the role that is current at
/// `PREPARE TRANSACTION`, and the work may have changed that, for example for row-level security.
const RESET_ROLE: &str = "SET LOCAL SESSION AUTHORIZATION DEFAULT";

/// Branch that a program executes on a connection of its own.
#[derive(Clone, Copy)]
pub struct ProgramBranch<'a> {
    /// Name of the branch.
    pub name: &'a BranchName,
    /// Table of receipts with its schema, so that the program's `search_path` does not matter.
    pub receipts_table: &'a str,
    /// Content of the receipt.
    pub receipt: &'a [u8],
    /// User who finishes the branch, if known.
    pub resolver: Option<&'a str>,
    /// Time without a statement after which PostgreSQL rolls the branch back, unless it is prepared.
    pub silence: Duration,
}

impl ProgramBranch<'_> {
    /// Returns the statements before the work, to be executed one by one.
    pub fn begin(&self) -> Vec<String> {
        vec!["BEGIN".to_owned(), limit_silence(self.silence)]
    }

    /// Returns the statements after the work, to be executed one by one. They write the receipt and prepare the branch.
    pub fn prepare(&self) -> Vec<String> {
        // A program that has logged in as another user keeps its role: that role may be the resolver's user, who could
        // not finish a branch of the program's login. In hexadecimal digits, no name needs quoting.
        let reset = self.resolver.map(|user| {
            let user = format!("convert_from(decode('{}', 'hex'), 'UTF8')", hex(user.as_bytes()));
            format!("DO $$BEGIN IF session_user = {user} THEN {RESET_ROLE}; END IF; END$$")
        });
        let vote = vote(&self.name.to_string(), self.receipts_table, self.receipt, "CURRENT_TIMESTAMP");
        reset.into_iter().chain(vote).collect()
    }
}

/// Returns the statements that begin a branch on a connection of Oarlock.
pub(super) fn begin(name: &str, silence: Duration) -> String {
    // The last setting lasts exactly as long as the transaction, and so identifies it.
    format!("BEGIN READ WRITE; {}; SET LOCAL oarlock.branch = '{name}'", limit_silence(silence))
}

/// Returns the statements that write the receipt and prepare a branch of [`begin`]. If the current transaction is not
/// the one that was begun, the receipt's time is NULL, which the table refuses.
pub(super) fn prepare(name: &str, result: &[u8]) -> String {
    let at =
        format!("CASE WHEN current_setting('oarlock.branch', true) = '{name}' THEN clock_timestamp() END");
    let [receipt, prepare] = vote(name, RECEIPTS, result, &at);
    format!("{RESET_ROLE}; SET LOCAL search_path TO DEFAULT; {receipt}; {prepare}")
}

fn limit_silence(silence: Duration) -> String {
    let milliseconds = silence.as_millis().clamp(1, i32::MAX as u128);
    format!("SET LOCAL idle_in_transaction_session_timeout = {milliseconds}")
}

/// Returns the statement that writes the receipt, and the one that prepares the branch. `at` is an SQL expression.
fn vote(name: &str, table: &str, result: &[u8], at: &str) -> [String; 2] {
    let result = hex(result);
    [
        format!("INSERT INTO {table} (id, result, at) VALUES ('{name}', decode('{result}', 'hex'), {at})"),
        format!("PREPARE TRANSACTION '{name}'"),
    ]
}
