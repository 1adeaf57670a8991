//! A web shop that makes payments through a bank. Start as many replicas as you like:
//!
//! ```sh
//! cargo run --example shop -- http://127.0.0.1:2379 127.0.0.1:7001 http://127.0.0.1:8080
//! curl -X POST localhost:7001/checkout/anna -H 'Idempotency-Key: order-1' -d '{"cents": 500}'
//! ```
//! The bank is behind a shim here. Kill the shop at any moment, start it again, and repeat the request: the payment is
//! made once, and the reply is the same.

use oarlock_client::Client;
use oarlock_replicated::{Backend, Ctx, Request, Result, Service};
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
struct Order {
    cents: u64,
}

#[derive(Serialize)]
struct Receipt {
    /// Number of orders of this customer.
    number: u64,
    bank: String,
}

async fn checkout(ctx: Ctx, order: Order) -> Result<Receipt> {
    let paid = ctx.call("bank", Request::post("/transfer", &order)).await?;
    let number = ctx.state().get("orders")?.unwrap_or(0) + 1;
    ctx.state().set("orders", &number);
    Ok(Receipt { number, bank: paid.text().into_owned() })
}

#[tokio::main]
async fn main() -> std::result::Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [oarlock, listen, bank] = arguments.as_slice() else {
        let usage = "usage: shop OARLOCK LISTEN BANK, such as";
        return Err(format!("{usage} http://127.0.0.1:2379 127.0.0.1:7001 http://127.0.0.1:8080").into());
    };
    let session = Client::connect([oarlock]).await?.session().open().await?;
    let mut shop = Service::new(&session, "shop")
        .backend("bank", Backend::shim(bank).wait_if_unknown())
        .handler("checkout", checkout)
        .listen(listen)
        .start()
        .await?;
    println!("http://{}", shop.address());
    shop.ended().await?;
    Ok(())
}
