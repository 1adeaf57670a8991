//! Servers of a test: three members of Oarlock, a bank in PostgreSQL, a shop in MariaDB, and the programs that make
//! transfers.

use crate::doubts::InDoubtMonitor;
use crate::program::Program;
use oarlock_atomic::{Answer, Coordinator, Operator, TxId};
use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, PATIENCE, wait_for_value};
use oarlock_test_databases::{Server, mariadb, pgbouncer, postgres};
use oarlock_transfers::bank_and_shop::{Balance, BankAndShop, INITIALLY};
use oarlock_transfers::methods::{self, BANK_SETTINGS, SHOP_SETTINGS};
use std::collections::BTreeSet;
use tokio::task::block_in_place;

/// Root of transactions whose decisions are forgotten after the default time.
pub const ROOT: &str = "/atomic/matrix";
/// Root of transactions whose decisions are forgotten at once, which a single test needs.
pub const FORGETFUL: &str = "/atomic/forgetful";
/// Settings of pgbouncer that are the hardest for its clients.
const POOL_SETTINGS: [(&str, &str); 3] =
    [("pool_mode", "transaction"), ("default_pool_size", "100"), ("server_login_retry", "0.2")];
/// Amount of each transfer.
pub const CENTS: i64 = 7;

/// The cluster, the databases and the programs of a test.
pub struct Stage {
    pub cluster: Cluster,
    pub bank: Server,
    /// Connection pool between the programs and the bank, if `TRANSFERS_POOL` is set, as `make atomic` does. The pool
    /// may use another connection to the bank for each transaction.
    pool: Option<Server>,
    pub shop: Server,
    pub books: BankAndShop,
    pub doubts: InDoubtMonitor,
    pub client: Client,
    accounts: u32,
}

impl Stage {
    /// Starts all servers, and creates this number of accounts. Skips the running test and returns `None` if a database
    /// is not installed.
    pub async fn open(accounts: u32) -> Option<Self> {
        Self::open_with(accounts, &[]).await
    }

    /// Like [`open`](Self::open), with these flags for the members.
    pub async fn open_with(accounts: u32, flags: &[&str]) -> Option<Self> {
        let (bank, shop) = block_in_place(|| postgres(&BANK_SETTINGS).zip(mariadb(&SHOP_SETTINGS)))?;
        let pool = match std::env::var_os("TRANSFERS_POOL") {
            Some(_) => Some(block_in_place(|| pgbouncer(&bank, &POOL_SETTINGS))?),
            None => None,
        };
        let cluster = Cluster::start(3, flags).await;
        let books = BankAndShop::new(&bank.url(), &shop.url()).expect("the servers' addresses make sense");
        books.create(accounts).await.expect("new databases take tables");
        for (name, resource) in methods::resources(&bank.url(), &shop.url()).expect("both serve") {
            resource.init().await.expect("new databases take tables");
            let problems = resource.check().await.expect("it answers");
            assert!(problems.is_empty(), "{name}: {problems:?}");
        }
        let client = Client::builder()
            .deadline(PATIENCE)
            .connect(cluster.endpoints())
            .await
            .expect("the cluster serves");
        let doubts = InDoubtMonitor::watch(&books);
        Some(Self { cluster, bank, pool, shop, books, doubts, client, accounts })
    }

    /// Starts the program with this verb and these further arguments, below this root.
    pub fn program(&self, verb: &str, root: &str, further: &[String]) -> Program {
        let bank = self.pool.as_ref().unwrap_or(&self.bank).url();
        let mut arguments = vec![verb.to_owned(), format!("--bank={bank}")];
        arguments.push(format!("--shop={}", self.shop.url()));
        arguments.push(format!("--endpoints={}", self.cluster.endpoints().join(",")));
        arguments.push(format!("--root={root}"));
        if root == FORGETFUL {
            arguments.push("--forget-after=2s".to_owned());
        }
        arguments.extend(further.iter().cloned());
        Program::start(&arguments)
    }

    /// Starts a resolver for this root, and waits until it has begun its work.
    pub async fn resolver(&self, root: &str) -> Program {
        let mut resolver = self.program("resolve", root, &[]);
        resolver.says("resolving").await;
        resolver
    }

    /// Returns an operator with access to both databases.
    pub fn operator(&self, root: &str) -> Operator {
        let resources = methods::resources(&self.bank.url(), &self.shop.url()).expect("both serve");
        let operator = Operator::new(&self.client, root);
        resources.into_iter().fold(operator, |operator, (name, resource)| operator.resource(name, resource))
    }

    /// Returns the outcome of a transaction, as a new coordinator finds it.
    pub async fn outcome(&self, root: &str, id: &str) -> Answer {
        let id: TxId = id.parse().expect("the program tells ids");
        let session = self.client.session().open().await.expect("sessions can be opened");
        let (bank, shop) = methods::connect(&self.bank.url(), &self.shop.url()).expect("both serve");
        let builder = Coordinator::new(&session, root).resource("bank", bank).resource("shop", shop);
        let coordinator = builder.start().await.expect("a root can have many coordinators");
        let is_final = |answer: &Result<Answer, _>| {
            matches!(answer, Ok(Answer::Committed | Answer::Aborted | Answer::TooOld))
        };
        let answer = wait_for_value(async || coordinator.outcome(id).await, is_final).await;
        session.close().await.expect("the cluster serves");
        answer.expect("it was looked at")
    }

    /// Waits until no branch is in doubt.
    pub async fn settled(&self) {
        wait_for_value(
            async || self.books.in_doubt().await.map_err(|error| error.to_string()),
            |left| left.as_ref().is_ok_and(BTreeSet::is_empty),
        )
        .await
        .ok();
    }

    /// Returns the balances of each account. Fails if the total has changed.
    pub async fn balances(&self) -> Vec<Balance> {
        let balances = self.books.balances().await.expect("both databases serve");
        assert_eq!(balances.len(), self.accounts as usize);
        let total: i64 = balances.iter().map(|balance| balance.bank + balance.shop).sum();
        assert_eq!(total, 2 * INITIALLY * i64::from(self.accounts), "money came or went: {balances:?}");
        balances
    }
}

/// Splits a command line into words.
pub fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}
