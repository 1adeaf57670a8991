//! The two halves of a transfer, and the databases for them.

use crate::{BANK, SHOP};
use oarlock_atomic::Resource;
use oarlock_atomic::mysql::{self, MySql};
use oarlock_atomic::postgres::{self, Postgres};
use std::error::Error;
use std::sync::Arc;
use tokio_postgres::types::Type;

/// SQL statement that takes an amount from an account of the bank.
pub const DEBIT: &str = "UPDATE account SET cents = cents - $1 WHERE id = $2";
/// SQL statement that adds an amount to an account of the shop.
pub const CREDIT: &str = "UPDATE account SET cents = cents + ? WHERE id = ?";

/// Settings that PostgreSQL needs for transactions of many clients.
pub const BANK_SETTINGS: [(&str, &str); 2] =
    [("max_prepared_transactions", "200"), ("max_connections", "200")];
/// Settings that MariaDB needs for transactions of many clients.
pub const SHOP_SETTINGS: [(&str, &str); 1] = [("max-connections", "400")];

/// Error of a transfer.
pub type AnyError = Box<dyn Error + Send + Sync>;

/// Returns both databases for a coordinator.
///
/// # Errors
/// If an address is malformed.
pub fn connect(bank: &str, shop: &str) -> Result<(Postgres, MySql), AnyError> {
    Ok((Postgres::new(bank)?, MySql::new(shop)?))
}

/// A database with its name.
pub type Named = (&'static str, Arc<dyn Resource>);

/// Returns both databases with their names, for a resolver.
///
/// # Errors
/// If an address is malformed.
pub fn resources(bank: &str, shop: &str) -> Result<[Named; 2], AnyError> {
    let (bank, shop) = connect(bank, shop)?;
    Ok([(BANK, Arc::new(bank)), (SHOP, Arc::new(shop))])
}

/// Does the bank's half of a transfer.
///
/// # Errors
/// If the database fails, or there is no such account.
pub async fn debit(bank: &postgres::Work, account: i32, cents: i64) -> Result<(), AnyError> {
    one_row(bank.execute_typed(DEBIT, &[(&cents, Type::INT8), (&account, Type::INT4)]).await?)
}

/// Does the shop's half of a transfer.
///
/// # Errors
/// If the database fails, or there is no such account.
pub async fn credit(shop: &mysql::Work, account: i32, cents: i64) -> Result<(), AnyError> {
    one_row(shop.exec_drop(CREDIT, (cents, account)).await?)
}

/// Writes a number into the bank's ledger.
///
/// # Errors
/// If the database fails.
pub async fn enter_at_bank(bank: &postgres::Work, number: i64) -> Result<(), AnyError> {
    one_row(bank.execute("INSERT INTO ledger VALUES ($1)", &[&number]).await?)
}

/// Writes a number into the shop's ledger.
///
/// # Errors
/// If the database fails.
pub async fn enter_at_shop(shop: &mysql::Work, number: i64) -> Result<(), AnyError> {
    one_row(shop.exec_drop("INSERT INTO ledger VALUES (?)", (number,)).await?)
}

fn one_row(rows: u64) -> Result<(), AnyError> {
    if rows == 1 { Ok(()) } else { Err(format!("{rows} rows were changed, and one was to be").into()) }
}
