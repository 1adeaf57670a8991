//! Takes 5.00 from an account in PostgreSQL and marks an order as paid in MariaDB: both, or neither.

use oarlock_atomic::{Coordinator, mysql::MySql, postgres::Postgres};
use oarlock_client::Client;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let session = Client::from_env().await?.session().open().await?;
    let bank = Postgres::new("postgres://app@10.0.0.5/bank")?;
    let shop = MySql::new("mariadb://app@10.0.0.6/shop")?;
    let coordinator = Coordinator::new(&session, "/atomic/shop");
    let coordinator = coordinator.resource("bank", bank).resource("shop", shop).start().await?;
    let tx = coordinator.begin();
    let (bank, shop) = (tx.branch::<Postgres>("bank").await?, tx.branch::<MySql>("shop").await?);
    bank.execute("UPDATE account SET cents = cents - 500 WHERE id = 7", &[]).await?;
    shop.exec_drop("INSERT INTO paid (id) VALUES (?)", (1,)).await?;
    tx.commit().await?;
    Ok(session.close().await?)
}
