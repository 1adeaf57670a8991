//! Replica of the shop that the tests `e2e_services` use, which kill its processes. For each order, it makes a payment
//! through a bank, books the payment, and counts the customer's orders.
//!
//! ```sh
//! cargo run --example shop_replica -- 127.0.0.1:7001 http://127.0.0.1:8080
//! ```
//! The bank is behind a shim there. The environment variable `OARLOCK_ENDPOINTS` contains the addresses of the cluster.

use http::Method;
use oarlock_client::Client;
use oarlock_replicated::{Backend, Ctx, Request, Result, Service};
use std::time::Duration;

/// Returns the number of the customer's orders, and the bank's responses to payment and booking. `None` means that the
/// outcome is unknown.
async fn checkout(ctx: Ctx, order: String) -> Result<(u64, Option<String>, Option<String>)> {
    let mut said = Vec::new();
    for (path, body) in [("/pay", format!("rust {order}")), ("/book", format!("book rust {order}"))] {
        let call = Request::new(Method::POST, path).body(body);
        said.push(ctx.call("bank", call).await.ok().map(|answer| answer.text().into_owned()));
    }
    let orders = ctx.state().get("orders")?.unwrap_or(0) + 1;
    ctx.state().set("orders", &orders);
    Ok((orders, said[0].take(), said[1].take()))
}

#[tokio::main]
async fn main() -> std::result::Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [listen, bank] = arguments.as_slice() else {
        return Err(
            "usage: shop_replica LISTEN BANK, such as shop_replica 127.0.0.1:7001 http://127.0.0.1:8080"
                .into(),
        );
    };
    let client = Client::connect(std::env::var("OARLOCK_ENDPOINTS")?.split(',')).await?;
    let session = client.session().timeout(Duration::from_secs(2)).open().await?;
    let shop = Service::new(&session, "rust").handler("checkout", checkout).listen(listen);
    shop.backend("bank", Backend::shim(bank)).start().await?.ended().await?;
    Ok(())
}
