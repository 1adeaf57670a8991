//! A till that sells with or without the cluster. Run it, stop the cluster, run it again, and start the cluster:
//! `cargo run --example till -- FOLDER coffee cake`

use oarlock_client::{Client, prefix};
use std::time::Duration;
use tokio::time::timeout;

/// Time for which the till waits for the cluster, at its start and at its end.
const PATIENCE: Duration = Duration::from_secs(3);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let folder = arguments.next().ok_or("usage: till FOLDER [ARTICLE…]")?;
    let given = std::env::var("OARLOCK_ENDPOINTS").unwrap_or_else(|_| "http://127.0.0.1:2379".into());
    let client = Client::builder().connect_lazy(given.split(','))?;
    let offline = client.offline(folder).prefetch(prefix("/menu/")).open().await?;
    if timeout(PATIENCE, offline.fetched()).await.is_err() {
        println!("this till has never seen the menu");
    }

    for article in arguments {
        let price = offline.get(format!("/menu/{article}"));
        let Some(cents) = price.value else {
            println!("{article} is not on the menu");
            continue;
        };
        let sale = format!("{article} for {}", String::from_utf8_lossy(&cents));
        let number = offline.enqueue("/queues/sales", sale.clone()).await?;
        let age = price.age.map_or_else(|| "unknown".to_owned(), |age| format!("{age:.1?}"));
        println!("sale {number}: {sale} (age of the price: {age})");
    }

    let _ = timeout(PATIENCE, offline.wait_until_covered(offline.status().accepted)).await;
    let status = offline.status();
    println!("{} sales wait on this disk for the next run", status.accepted - status.covered);
    Ok(())
}
