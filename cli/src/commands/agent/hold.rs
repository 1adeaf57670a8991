//! Responders that answer every request with 503 and `Retry-After`. While a name points at them, callers learn at once
//! that they should come back later, instead of waiting for a site that is gone.

use crate::commands::agent_file::{Config, HoldSection};
use crate::error::CommandError;
use axum::Router;
use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use oarlock_client::registry::{Register, Registry};
use oarlock_tls::listener::{HttpListener, ServerCertificate};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// The target with which all responders are registered.
pub(in crate::commands) const HOLD_TARGET: &str = "hold";
/// Longest time for which the body of a request is read before the response.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);

/// A responder that is ready to start.
pub(super) struct HoldResponder {
    listen: String,
    certificate: Option<ServerCertificate>,
    retry_after_seconds: u128,
    message: String,
}

/// Prepares the responders of the file, and their registrations with each of their names.
pub(super) fn prepare(
    registry: &Registry,
    config: &Config,
) -> Result<(Vec<HoldResponder>, Vec<Register>), CommandError> {
    let mut taken: BTreeSet<_> = config.service.iter().map(|of| (&*of.name, &*of.instance)).collect();
    let (mut responders, mut registrations) = (Vec::new(), Vec::new());
    for (position, hold) in config.hold.iter().enumerate() {
        let wrong = |why: String| CommandError::Usage(format!("[[hold]] number {}: {why}", position + 1));
        responders.push(HoldResponder::of(hold).map_err(wrong)?);
        for name in &hold.names {
            let (instance, record) = hold.registration().map_err(wrong)?;
            if !taken.insert((name, instance)) {
                return Err(wrong(format!("{name}/{instance} is there twice")));
            }
            let register = registry.register(name, instance, record).target(HOLD_TARGET);
            register.validate().map_err(|error| wrong(error.to_string()))?;
            registrations.push(register.timeout(config.session_timeout));
        }
    }
    Ok((responders, registrations))
}

/// Starts the responders. They run until the result is dropped, and need no cluster.
pub(super) async fn start(responders: Vec<HoldResponder>) -> Result<JoinSet<()>, CommandError> {
    let mut running = JoinSet::new();
    for HoldResponder { listen, certificate, retry_after_seconds, message } in responders {
        let failed = |error| CommandError::Local(format!("[[hold]] cannot listen on {listen}: {error}"));
        let socket = TcpListener::bind(&listen).await.map_err(failed)?;
        let listener = HttpListener::new(socket, certificate).map_err(failed)?;
        eprintln!("requests to {} are answered with 503", listener.address());
        let routes =
            Router::new().fallback(move |body: Body| respond(body, retry_after_seconds, message.clone()));
        // Serving never ends: it goes on after a connection could not be accepted.
        running.spawn(async move { drop(axum::serve(listener, routes).await) });
    }
    Ok(running)
}

impl HoldResponder {
    fn of(hold: &HoldSection) -> Result<Self, String> {
        let retry_after_seconds = hold.retry_after.as_millis().div_ceil(1000);
        let usual = || format!("The service is not available. Try again in {retry_after_seconds} s.\n");
        let message = hold.message.clone().unwrap_or_else(usual);
        Ok(Self { listen: hold.listen()?, certificate: hold.certificate()?, retry_after_seconds, message })
    }
}

async fn respond(body: Body, retry_after_seconds: u128, message: String) -> Response {
    // Closing a socket with unread data resets the connection, and the caller might never see the response.
    let mut chunks = body.into_data_stream();
    let discard = async { while let Some(Ok(_)) = chunks.next().await {} };
    let _ = tokio::time::timeout(BODY_TIMEOUT, discard).await;
    let headers = [
        (header::RETRY_AFTER, retry_after_seconds.to_string()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        // A caller that kept its connection would stay here after the name has moved on.
        (header::CONNECTION, "close".to_owned()),
    ];
    (StatusCode::SERVICE_UNAVAILABLE, headers, message).into_response()
}
