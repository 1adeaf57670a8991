//! Reads accounts, ledgers and branches in doubt directly from the databases, and not through the tested code.

use crate::{BANK, SHOP};
use futures::future::try_join;
use mysql_async::prelude::Queryable;
use std::collections::BTreeSet;
use std::sync::Arc;
use thiserror::Error;
use tokio::sync::Mutex;
use tokio_postgres::NoTls;

/// Initial balance of each account, in cents.
pub const INITIALLY: i64 = 1_000;

/// Accounts of a bank in PostgreSQL and of a shop in MariaDB.
#[derive(Clone)]
pub struct BankAndShop {
    bank: Arc<Bank>,
    shop: mysql_async::Pool,
}

/// URL of the bank's database, and the connection if one is open.
struct Bank {
    url: String,
    connection: Mutex<Option<Arc<tokio_postgres::Client>>>,
}

/// Error of a request to one of the databases.
#[derive(Debug, Error)]
pub enum AccountsError {
    /// Error of the bank's database.
    #[error("the bank: {0}")]
    Bank(#[from] tokio_postgres::Error),
    /// Error of the shop's database.
    #[error("the shop: {0}")]
    Shop(#[from] mysql_async::Error),
}

/// Balances of an account, in cents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Balance {
    /// Balance at the bank.
    pub bank: i64,
    /// Balance at the shop.
    pub shop: i64,
}

impl Balance {
    /// Returns the amount that was moved from the bank to the shop, or `None` if one half of a transfer is missing.
    pub fn moved(self) -> Option<i64> {
        (self.bank + self.shop == 2 * INITIALLY).then_some(self.shop - INITIALLY)
    }
}

/// Numbers in both ledgers, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledgers {
    /// Numbers in the bank's ledger.
    pub bank: Vec<i64>,
    /// Numbers in the shop's ledger.
    pub shop: Vec<i64>,
}

impl BankAndShop {
    /// Creates a reader of the databases at these addresses.
    ///
    /// # Errors
    /// If an address is malformed.
    pub fn new(bank: &str, shop: &str) -> Result<Self, AccountsError> {
        let shop = mysql_async::Pool::from_url(mysql_url(shop))?;
        let bank = Arc::new(Bank { url: bank.to_owned(), connection: Mutex::new(None) });
        Ok(Self { bank, shop })
    }

    async fn bank(&self) -> Result<Arc<tokio_postgres::Client>, AccountsError> {
        let mut held = self.bank.connection.lock().await;
        if let Some(client) = held.as_ref().filter(|client| !client.is_closed()) {
            return Ok(client.clone());
        }
        let (client, connection) = tokio_postgres::connect(&self.bank.url, NoTls).await?;
        // An error of the connection is also returned by the client.
        tokio::spawn(async move { connection.await.ok() });
        let client = Arc::new(client);
        *held = Some(client.clone());
        Ok(client)
    }

    /// Creates this many accounts, numbered from 0.
    ///
    /// # Errors
    /// If the accounts exist already, or a database is unavailable.
    pub async fn create(&self, accounts: u32) -> Result<(), AccountsError> {
        let bank = self.bank().await?;
        bank.batch_execute("CREATE TABLE account (id int PRIMARY KEY, cents bigint NOT NULL)").await?;
        let rows = "INSERT INTO account SELECT id, $2::bigint FROM generate_series(0, $1::int - 1) AS id";
        bank.execute(rows, &[&i32::try_from(accounts).unwrap_or(i32::MAX), &INITIALLY]).await?;
        let mut shop = self.shop.get_conn().await?;
        shop.query_drop("CREATE TABLE account (id int PRIMARY KEY, cents bigint NOT NULL) ENGINE=InnoDB")
            .await?;
        let rows =
            format!("INSERT INTO account SELECT seq, {INITIALLY} FROM seq_0_to_{}", accounts.max(1) - 1);
        shop.query_drop(rows).await?;
        Ok(())
    }

    /// Returns all accounts, in order.
    ///
    /// # Errors
    /// If a database is unavailable.
    pub async fn balances(&self) -> Result<Vec<Balance>, AccountsError> {
        const ALL: &str = "SELECT cents FROM account ORDER BY id";
        let bank = async { Ok(self.bank().await?.query(ALL, &[]).await?) };
        let shop = async { Ok::<Vec<i64>, AccountsError>(self.shop.get_conn().await?.query(ALL).await?) };
        let (bank, shop) = try_join(bank, shop).await?;
        Ok(bank.iter().zip(shop).map(|(row, shop)| Balance { bank: row.get(0), shop }).collect())
    }

    /// Creates two empty ledgers. They accept duplicates, so that a repeated write is visible.
    ///
    /// # Errors
    /// If the ledgers exist already, or a database is unavailable.
    pub async fn create_ledgers(&self) -> Result<(), AccountsError> {
        const LEDGER: &str = "CREATE TABLE ledger (number bigint NOT NULL)";
        self.bank().await?.batch_execute(LEDGER).await?;
        self.shop.get_conn().await?.query_drop(format!("{LEDGER} ENGINE=InnoDB")).await?;
        Ok(())
    }

    /// Returns the numbers in both ledgers.
    ///
    /// # Errors
    /// If a database is unavailable.
    pub async fn ledgers(&self) -> Result<Ledgers, AccountsError> {
        const ALL: &str = "SELECT number FROM ledger ORDER BY number";
        let bank = self.bank().await?.query(ALL, &[]).await?.iter().map(|row| row.get(0)).collect();
        Ok(Ledgers { bank, shop: self.shop.get_conn().await?.query(ALL).await? })
    }

    /// Returns the ids of all transactions that have a prepared branch in this database, [`BANK`](crate::BANK) or
    /// [`SHOP`](crate::SHOP).
    ///
    /// # Errors
    /// If the database is unavailable.
    pub async fn in_doubt_at(&self, name: &str) -> Result<BTreeSet<String>, AccountsError> {
        if name == BANK {
            let rows = self.bank().await?.query("SELECT gid FROM pg_prepared_xacts", &[]).await?;
            return Ok(rows.iter().map(|row| transaction(row.get(0))).collect());
        }
        // The columns are the format, the lengths of both parts of the name, and the parts in one string.
        let rows: Vec<(i64, usize, usize, Vec<u8>)> = self.shop.get_conn().await?.query("XA RECOVER").await?;
        let names = rows.iter().map(|(_, length, _, both)| both.get(..*length).unwrap_or_default());
        Ok(names.map(|name| transaction(&String::from_utf8_lossy(name))).collect())
    }

    /// Rolls back the prepared branch of a transaction in this database, as an impatient operator does.
    ///
    /// # Errors
    /// If there is no such branch, its connection still owns it, or the database is unavailable.
    pub async fn roll_back(&self, name: &str, id: &str) -> Result<(), AccountsError> {
        if name == BANK {
            let bank = self.bank().await?;
            let found =
                bank.query_one("SELECT gid FROM pg_prepared_xacts WHERE strpos(gid, $1) > 0", &[&id]).await?;
            bank.batch_execute(&format!("ROLLBACK PREPARED '{}'", found.get::<_, &str>(0))).await?;
            return Ok(());
        }
        let mut shop = self.shop.get_conn().await?;
        let rows: Vec<(i64, usize, usize, Vec<u8>)> = shop.query("XA RECOVER").await?;
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        for (format, length, _, both) in rows {
            let (global, branch) = both.split_at(length.min(both.len()));
            if global == id.as_bytes() {
                shop.query_drop(format!("XA ROLLBACK X'{}',X'{}',{format}", hex(global), hex(branch)))
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the ids of all transactions with a prepared branch in any database.
    ///
    /// # Errors
    /// If a database is unavailable.
    pub async fn in_doubt(&self) -> Result<BTreeSet<String>, AccountsError> {
        let (mut bank, shop) = try_join(self.in_doubt_at(BANK), self.in_doubt_at(SHOP)).await?;
        bank.extend(shop);
        Ok(bank)
    }
}

/// Returns the first three parts of a branch's name, which are the id of its transaction. Names in another format are
/// returned unchanged.
fn transaction(name: &str) -> String {
    let is_ours = name.split(':').count() == 4;
    name.rsplit_once(':').filter(|_| is_ours).map_or(name, |(id, _)| id).to_owned()
}

/// Converts the URL of MariaDB into the form that the driver expects, which uses `mysql:` for MariaDB, too.
pub fn mysql_url(url: &str) -> String {
    url.replacen("mariadb://", "mysql://", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_transfer_is_noticed() {
        let whole = Balance { bank: INITIALLY - 5, shop: INITIALLY + 5 };
        assert_eq!(whole.moved(), Some(5));
        assert_eq!(Balance { bank: INITIALLY, ..whole }.moved(), None);
    }

    #[test]
    fn a_branch_belongs_to_its_transaction() {
        assert_eq!(transaction("9f:1:2:bank"), "9f:1:2");
        assert_eq!(transaction("9f:1:2"), "9f:1:2");
        assert_eq!(transaction("somebody's"), "somebody's");
    }
}
