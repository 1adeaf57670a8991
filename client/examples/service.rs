//! A service whose leader bills once a second.

use axum::{Router, http::StatusCode, routing::get};
use oarlock_client::{Client, op, recipes::singleton::Term};
use std::{future::ready, time::Duration};
use tokio::signal::unix::{SignalKind, signal};

async fn bill(term: Term) -> oarlock_client::Result<()> {
    while tokio::time::timeout(Duration::from_secs(1), term.stopping()).await.is_err() {
        term.session().txn().guard(term.guard()).then(op::add("/app/bills", 1)).await?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let (builder, endpoints) = Client::builder().settings_from_env()?;
    let client = builder.connect_lazy(endpoints)?; // also during an outage

    let probed = client.clone();
    let readiness = move || ready(probed.is_ready().then_some(()).ok_or(StatusCode::SERVICE_UNAVAILABLE));
    let address = std::env::var("LISTEN").unwrap_or("0.0.0.0:8080".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    tokio::spawn(axum::serve(listener, Router::new().route("/readyz", get(readiness))).into_future());

    let shutdown = async {
        sigterm.recv().await;
        client.shutdown().await
    };
    tokio::try_join!(client.lead("/app/billing").run(bill), shutdown)?;
    Ok(())
}
