//! Replica of the shop that the tests `e2e_services` use, which kill and redeploy it. For each order, it makes the steps
//! that its settings list, and counts the customer's orders. `tests/e2e_services/shops/shop.py` is the same in Python.
//!
//! ```sh
//! cargo run --example shop_replica -- '{"name": "shop", "listen": "127.0.0.1:7001",
//!     "backends": {"bank": {"kind": "shim", "url": "http://127.0.0.1:8080", "unknown": "wait"}},
//!     "versions": {"1": [{"backend": "bank", "path": "/pay"}]}}'
//! ```
//! The environment variable `OARLOCK_ENDPOINTS` contains the addresses of the cluster.

use http::Method;
use oarlock_client::{Client, Error};
use oarlock_replicated::{Backend, Ctx, Failed, Request, Result, Service};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Name of the backend whose steps are transactions in PostgreSQL.
const DATABASE: &str = "database";

#[derive(Deserialize)]
struct ShopSettings {
    name: String,
    listen: String,
    vote: Option<usize>,
    /// URL of PostgreSQL, with a table `bookings (number serial, content text)`.
    database: Option<String>,
    backends: BTreeMap<String, ShopBackend>,
    versions: BTreeMap<u32, Vec<CheckoutStep>>,
}

#[derive(Deserialize)]
struct ShopBackend {
    kind: String,
    url: String,
    unknown: String,
}

#[derive(Deserialize)]
struct CheckoutStep {
    backend: String,
    path: String,
}

/// Path of a step, and the status and body of its response, unless the outcome is unknown.
type StepOutcome = (String, Option<(u16, String)>);

/// Makes the steps until one is refused. Returns the number of the customer's orders, and the outcomes.
async fn checkout(
    ctx: Ctx,
    order: String,
    settings: Arc<ShopSettings>,
    version: u32,
) -> Result<(u64, Vec<StepOutcome>)> {
    let number = ctx.state().get("orders")?.unwrap_or(0) + 1;

    let mut outcomes = Vec::new();
    for CheckoutStep { backend, path } in &settings.versions[&version] {
        let content = format!("{path} {} {order}", settings.name);
        let response = if backend == DATABASE {
            let url = settings.database.as_deref().ok_or_else(|| Failed::again("no database is set"))?;
            Some((200, book(&ctx, url, path, &content).await?))
        } else {
            let call = Request::new(Method::POST, path).header("order-number", number.to_string());
            let response = ctx.call(backend, call.body(content)).await.ok();
            response.map(|response| (response.status, response.text().into_owned()))
        };
        let is_refused = response.as_ref().is_some_and(|(status, _)| *status != 200);
        outcomes.push((path.clone(), response));
        if is_refused {
            break;
        }
    }

    ctx.state().set("orders", &number);
    Ok((number, outcomes))
}

/// Inserts a booking, and returns its number.
#[cfg(feature = "postgres")]
async fn book(ctx: &Ctx, url: &str, name: &str, content: &str) -> Result<String> {
    use oarlock_replicated::sql::Step;

    let (mut client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    match ctx.transact(name, client.transaction().await?).await? {
        Step::Done(number) => Ok(number),
        Step::Open(work) => {
            let insert = "INSERT INTO bookings (content) VALUES ($1) RETURNING number::text";
            let number: String = work.query_one(insert, &[&content]).await?.get(0);
            work.commit(number).await
        }
    }
}

#[cfg(not(feature = "postgres"))]
fn book(_: &Ctx, _: &str, _: &str, _: &str) -> std::future::Ready<Result<String>> {
    std::future::ready(Err(Failed::again("this program was built without the feature postgres")))
}

/// Runs the replica until it fails.
async fn serve(settings: &Arc<ShopSettings>, endpoints: &str) -> std::result::Result<(), Error> {
    let client = Client::connect(endpoints.split(',')).await?;
    let session = client.session().timeout(Duration::from_secs(2)).open().await?;
    let mut shop = Service::new(&session, &settings.name).listen(&settings.listen);
    shop = shop.patience(Duration::from_millis(500));
    if let Some(voters) = settings.vote {
        shop = shop.vote(voters);
    }

    for (name, ShopBackend { kind, url, unknown }) in &settings.backends {
        let backend = match kind.as_str() {
            "shim" => Backend::shim(url),
            "idempotent" => Backend::idempotent(url),
            _ => Backend::plain(url),
        };
        shop = shop.backend(name, if unknown == "wait" { backend.wait_if_unknown() } else { backend });
    }
    for &version in settings.versions.keys() {
        let settings = settings.clone();
        let handler = move |ctx, order| checkout(ctx, order, settings.clone(), version);
        shop = shop.version("checkout", version, handler);
    }
    shop.start().await?.ended().await
}

#[tokio::main(worker_threads = 2)]
async fn main() -> std::result::Result<(), Box<dyn std::error::Error>> {
    let settings = std::env::args().nth(1).ok_or("usage: shop_replica SETTINGS, in JSON")?;
    let settings = Arc::new(serde_json::from_str(&settings)?);
    let endpoints = std::env::var("OARLOCK_ENDPOINTS")?;

    // As in the agent, the replica starts again unless it would fail in the same way.
    loop {
        match serve(&settings, &endpoints).await {
            Ok(()) => return Ok(()),
            Err(error @ Error::Invalid { .. }) => return Err(error.into()),
            Err(error) => eprintln!("the replica starts again: {error}"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
