//! `transfers`: one process that coordinates or resolves transfers between PostgreSQL and MariaDB.
//!
//! The program reports its progress in lines, and halts where its options say; see the module `gate`. It exits when its
//! input ends.

use clap::{Args, Parser, Subcommand, ValueEnum};
use oarlock_atomic::mysql::MySql;
use oarlock_atomic::postgres::Postgres;
use oarlock_atomic::{Answer, Coordinator, NotCommitted, Resolver, Settings, TxId};
use oarlock_client::{Client, Session};
use oarlock_transfers::gate::{Halt, PointGate, RequestGate, RequestKind, ResolverGate, ResolverMoment};
use oarlock_transfers::gated_database::GatedDatabase;
use oarlock_transfers::methods::{self, AnyError};
use oarlock_transfers::point::Point;
use oarlock_transfers::relay::{ResponseLoss, start_proxies};
use oarlock_transfers::{BANK, SHOP};
use std::sync::Arc;
use std::time::Duration;

/// Moves money between PostgreSQL and MariaDB.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Coordinate one transfer, and live on until the input ends.
    Coordinate(Box<Coordinate>),
    /// Finish what coordinators leave behind, until the input ends.
    Resolve(Resolve),
}

#[derive(Args, Clone)]
struct Databases {
    /// PostgreSQL's URL.
    #[arg(long)]
    bank: String,
    /// MariaDB's URL.
    #[arg(long)]
    shop: String,
}

#[derive(Args, Clone)]
struct Root {
    #[command(flatten)]
    databases: Databases,
    /// URLs of Oarlock's members.
    #[arg(long, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Where transactions are kept.
    #[arg(long, default_value = "/atomic/transfers")]
    root: String,
    /// Decisions are forgotten so long after the last branch has ended. Default: the root's.
    #[arg(long, value_parser = humantime::parse_duration)]
    forget_after: Option<Duration>,
    /// A transaction is rolled back if it has no decision after this time. Default: the root's.
    #[arg(long, value_parser = humantime::parse_duration, conflicts_with = "forget_after")]
    deadline: Option<Duration>,
    /// Time for which a call to Oarlock is repeated.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "10s")]
    timeout: Duration,
}

#[derive(Args)]
struct Coordinate {
    #[command(flatten)]
    root: Root,
    /// Which account's money is moved.
    #[arg(long)]
    account: i32,
    /// How much of it, in cents.
    #[arg(long, default_value_t = 7)]
    cents: i64,
    /// The moment at which to stand still.
    #[arg(long)]
    stop: Option<Point>,
    /// An answer to lose.
    #[arg(long)]
    lose: Option<LostResponse>,
    /// For how long nobody gets through to Oarlock after the answer to the decision was lost.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "300ms")]
    silence: Duration,
    /// How long the session lives without a sign of life.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "5s")]
    session: Duration,
}

/// A response that is lost, although the request has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LostResponse {
    /// The bank's, to the request to prepare.
    PrepareBank,
    /// The shop's.
    PrepareShop,
    /// Oarlock's, to the decision.
    Decide,
    /// The bank's, to the request to commit.
    FinishBank,
    /// The shop's.
    FinishShop,
}

#[derive(Args)]
struct Resolve {
    #[command(flatten)]
    root: Root,
    /// The moment at which to stand still.
    #[arg(long)]
    stop: Option<ResolverMoment>,
}

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    match Arguments::parse().verb {
        Verb::Coordinate(arguments) => coordinate(&arguments).await,
        Verb::Resolve(arguments) => resolve(arguments).await,
    }
}

impl Root {
    async fn client(&self, endpoints: &[String]) -> Result<Client, AnyError> {
        // With proxies, the client must not learn the members' own addresses, which would bypass them.
        let is_direct = endpoints == self.endpoints;
        let builder = Client::builder().deadline(self.timeout).discover(is_direct);
        Ok(builder.connect(endpoints.iter().cloned()).await?)
    }

    fn settings(&self) -> Option<Settings> {
        if let Some(deadline) = self.deadline {
            return Some(Settings::default().with_deadline(deadline));
        }
        let forget_after = self.forget_after?;
        let (young, forget_every) = (forget_after / 2, forget_after / 4);
        Some(Settings { forget_after, young, forget_every, ..Settings::default() })
    }
}

async fn coordinate(arguments: &Coordinate) -> Result<(), AnyError> {
    let gate = PointGate::new(arguments.stop, Halt::by_input());
    let points = Arc::new(gate);
    let root = &arguments.root;
    let (gate, client): (Arc<dyn RequestGate>, _) = if arguments.lose == Some(LostResponse::Decide) {
        let proxies = start_proxies(&root.endpoints).await?;
        let urls: Vec<String> = proxies.iter().map(|proxy| proxy.url.clone()).collect();
        let client = root.client(&urls).await?;
        (Arc::new(ResponseLoss::new(points.clone(), proxies, arguments.silence)), client)
    } else {
        (points.clone(), root.client(&root.endpoints).await?)
    };
    let session = client.session().timeout(arguments.session).open().await?;
    let coordinator = start(arguments, &session, &gate).await?;
    points.ready().await;
    let tx = coordinator.begin();
    let id = tx.id();
    println!("began {id}");
    points.pass(Point::Begun).await;
    let answer = async {
        let bank = tx.branch::<GatedDatabase<Postgres>>(BANK).await?;
        methods::debit(&bank, arguments.account, arguments.cents).await?;
        points.pass(Point::WorkedBank).await;
        let shop = tx.branch::<GatedDatabase<MySql>>(SHOP).await?;
        methods::credit(&shop, arguments.account, arguments.cents).await?;
        points.pass(Point::Worked).await;
        Ok::<(), AnyError>(())
    };
    let answer = match answer.await {
        Ok(()) => tx.commit().await,
        Err(error) => {
            tx.roll_back().await;
            Err(NotCommitted::Aborted(error.to_string()))
        }
    };
    match answer {
        Ok(()) => println!("answer committed"),
        Err(NotCommitted::Aborted(why)) => println!("answer aborted {why}"),
        Err(NotCommitted::Undecided(_)) => {
            println!("answer undecided");
            println!("outcome {}", outcome(&coordinator, id).await?);
        }
    }
    points.pass(Point::Answered).await;
    std::future::pending().await
}

async fn start(
    arguments: &Coordinate,
    session: &Session,
    gate: &Arc<dyn RequestGate>,
) -> Result<Coordinator, AnyError> {
    let root = &arguments.root;
    let lost = |prepare, finish| match arguments.lose {
        Some(lost) if lost == prepare => Some(RequestKind::Prepare),
        Some(lost) if lost == finish => Some(RequestKind::Finish),
        Some(_) | None => None,
    };
    let (bank, shop) = methods::connect(&root.databases.bank, &root.databases.shop)?;
    let bank = GatedDatabase::losing(
        BANK,
        bank,
        gate.clone(),
        lost(LostResponse::PrepareBank, LostResponse::FinishBank),
    );
    let shop = GatedDatabase::losing(
        SHOP,
        shop,
        gate.clone(),
        lost(LostResponse::PrepareShop, LostResponse::FinishShop),
    );
    let mut builder = Coordinator::new(session, root.root.as_str()).resource(BANK, bank).resource(SHOP, shop);
    if let Some(settings) = root.settings() {
        builder = builder.settings(settings);
    }
    Ok(builder.start().await?)
}

/// Asks for the outcome of a transaction until it is known.
async fn outcome(coordinator: &Coordinator, id: TxId) -> Result<&'static str, AnyError> {
    loop {
        match coordinator.outcome(id).await {
            Ok(Answer::Committed) => return Ok("committed"),
            Ok(Answer::Aborted) => return Ok("aborted"),
            Ok(Answer::TooOld) => return Err("it began a moment ago".into()),
            Ok(Answer::Undecided) | Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn resolve(arguments: Resolve) -> Result<(), AnyError> {
    let gate: Arc<dyn RequestGate> = Arc::new(ResolverGate::new(arguments.stop, Halt::by_input()));
    let root = &arguments.root;
    let client = root.client(&root.endpoints).await?;
    let (bank, shop) = methods::connect(&root.databases.bank, &root.databases.shop)?;
    let mut resolver = Resolver::new(&client, root.root.as_str())
        .resource(BANK, Arc::new(GatedDatabase::new(BANK, bank, gate.clone())))
        .resource(SHOP, Arc::new(GatedDatabase::new(SHOP, shop, gate)))
        .on_event(|event| println!("{event}"));
    if let Some(settings) = root.settings() {
        resolver = resolver.settings(settings);
    }
    let _running = resolver.start();
    println!("resolving");
    std::future::pending().await
}
