//! Statements that programs execute in their databases, so that a branch has the name and the receipt that
//! Oarlock expects.

use super::mysql_statements;
use oarlock_atomic::BranchName;
use oarlock_atomic::postgres::{PostgresConnector, ProgramBranch};
use serde::Serialize;
use std::time::Duration;

/// Time without a statement after which PostgreSQL gives up a branch that is not prepared, or the deadline
/// if that is longer. Nothing else ends the branch of a program that hangs.
const POSTGRES_SILENCE: Duration = Duration::from_secs(10);

/// SQL dialects of databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL, and the agent's user there if the URL names one.
    Postgres { user: Option<String> },
    /// MariaDB and MySQL.
    MySql,
}

impl Dialect {
    /// Dialect of the database at a URL; `None` if it cannot prepare transactions.
    pub fn of(url: &str) -> Option<Self> {
        match url.split_once("://")?.0 {
            "postgres" | "postgresql" => {
                let connector = PostgresConnector::new(url).ok();
                Some(Self::Postgres { user: connector.and_then(|found| found.user().map(str::to_owned)) })
            }
            "mysql" | "mariadb" => Some(Self::MySql),
            _ => None,
        }
    }
}

/// The receipt of a branch, and the table for it.
#[derive(Clone, Copy)]
pub struct ReceiptText<'a> {
    /// Name of the table, complete for all connection settings.
    pub table: &'a str,
    /// The names of all branches. No character in it needs quoting.
    pub content: &'a str,
}

/// Statements around the work of one branch, to be executed one by one.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct BranchStatements {
    /// The branch's name.
    pub name: String,
    /// Statements before the work.
    pub begin: Vec<String>,
    /// Statements after the work: they write the receipt and prepare the branch.
    pub prepare: Vec<String>,
    /// Statements after the commit. Only connections that stay open need them, as those of pools do.
    pub committed: Vec<String>,
    /// Statements after an abort, also for connections that stay open.
    pub aborted: Vec<String>,
}

impl BranchStatements {
    /// Statements of a branch whose program has until `deadline`.
    pub fn new(dialect: &Dialect, branch: &BranchName, receipt: ReceiptText<'_>, deadline: Duration) -> Self {
        let ReceiptText { table, content } = receipt;
        match dialect {
            Dialect::Postgres { user } => {
                let statements = ProgramBranch {
                    name: branch,
                    receipts_table: table,
                    receipt: content.as_bytes(),
                    resolver: user.as_deref(),
                    silence: POSTGRES_SILENCE.max(deadline),
                };
                Self {
                    name: branch.to_string(),
                    begin: statements.begin(),
                    prepare: statements.prepare(),
                    committed: Vec::new(),
                    aborted: Vec::new(),
                }
            }
            Dialect::MySql => {
                let values = format!("'{branch}', '{content}', CURRENT_TIMESTAMP");
                let receipt = format!("INSERT INTO {table} (id, result, at) VALUES ({values})");
                mysql_statements::statements(branch, receipt, deadline)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_database_is_told_in_its_words() {
        let branch: BranchName = "000000000000009f:7:9:bank".parse().expect("a name");
        let receipt = ReceiptText { table: "public.oarlock_receipts", content: r#"["bank"]"# };
        let minute = Duration::from_secs(60);
        let of = |url| BranchStatements::new(&Dialect::of(url).expect("it votes"), &branch, receipt, minute);
        let bank = of("postgresql://app@db/bank");
        assert_eq!(
            (&*bank.begin[0], &*bank.prepare[2]),
            ("BEGIN", "PREPARE TRANSACTION '000000000000009f:7:9:bank'")
        );
        assert!(bank.begin[1].ends_with("= 60000"), "the program may think for so long");
        assert!(bank.prepare[0].contains("SET LOCAL SESSION AUTHORIZATION DEFAULT"));
        assert!(bank.prepare[1].starts_with("INSERT INTO public.oarlock_receipts "));
        let shop = of("mariadb://db/shop");
        assert_eq!(
            (&*shop.begin[1], &*shop.prepare[2]),
            ("XA START '000000000000009f:7:9','bank'", "XA PREPARE '000000000000009f:7:9','bank'",)
        );
        assert!(
            bank.prepare[1].contains(&format!("'{branch}'")) && shop.prepare[0].contains(r#"'["bank"]'"#)
        );
        assert_eq!(Dialect::of("sqlite:/a"), None);
    }
}
