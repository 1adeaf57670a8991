//! shim: runs a proxy in front of a service, so that no call to it is executed twice.

pub mod settle;
mod unknown;

use crate::args::{CommonArgs, ShimArgs, ShimRunArgs, ShimTlsArgs, ShimVerb};
use crate::error::CommandError;
use crate::grant_advice::NeededPermission;
use crate::output::{self, say};
use crate::stop::StopSignal;
use oarlock_client::{Client, Tls};
use oarlock_replicated::shim::{Error, Event, Running, Shim};
use oarlock_tls::listener::ServerCertificate;
use serde_json::json;
use std::process::ExitCode;

/// Runs a shim, or a verb on calls that shims have left open.
pub async fn run(common: &CommonArgs, args: ShimArgs) -> Result<ExitCode, CommandError> {
    match (args.verb, args.run) {
        (Some(ShimVerb::Unknown { name, clear, root }), _) if clear.is_empty() => {
            unknown::list(common, name.as_deref(), root.as_deref()).await
        }
        (Some(ShimVerb::Unknown { name, clear, root }), _) => {
            unknown::clear(common, &name.unwrap_or_default(), root.as_deref(), &clear).await
        }
        (Some(ShimVerb::Settle(args)), _) => settle::run(common, args).await,
        (None, Some(run)) => serve(common, &ShimRunArgs { tls: args.tls, ..run }).await,
        (None, None) => Err(CommandError::Usage("say what to run: --name, --listen and --backend".into())),
    }
}

async fn serve(common: &CommonArgs, args: &ShimRunArgs) -> Result<ExitCode, CommandError> {
    let (stop, _reloads) = StopSignal::listen_as_daemon()?;
    // A shim starts with its machine, even if the cluster is out of reach.
    let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
    let running = start(prepare(&client, args, common.is_json())?, args).await?;
    stop.requested().await;
    running.stop().await;
    Ok(ExitCode::SUCCESS)
}

/// Prepares a shim with the settings from flags.
pub fn prepare(client: &Client, args: &ShimRunArgs, is_json: bool) -> Result<Shim, CommandError> {
    let wrong = |error: Error| CommandError::Usage(format!("the shim {:?}: {error}", args.name));
    let mut shim = Shim::new(client, &args.name, &args.backend).map_err(wrong)?;
    shim = args.callers.iter().cloned().fold(shim, Shim::caller);
    shim = args.routes.iter().cloned().fold(shim, Shim::route);
    shim = args.undone.iter().copied().fold(shim, Shim::undone);
    if let Some(root) = &args.root {
        shim = shim.root(root);
    }
    if let Some(url) = &args.advertise {
        shim = shim.advertise(url);
    }
    if let Some(listen) = &args.status {
        shim = shim.status(listen);
    }
    shim = args.key_headers.iter().cloned().fold(shim, Shim::key_header);
    shim = shim.timeout(args.reply_timeout).keep(args.keep).allow_unnamed(args.allow_unnamed);
    shim = shim.caller_header(args.caller_header.clone()).keep_header_case(args.keep_header_case);
    shim = with_tls(shim, &args.tls);
    shim.check().map_err(wrong)?;
    let root = args.root.clone().unwrap_or_else(|| format!("/shims/{}", args.name));
    let permission = NeededPermission::for_folder(&root);
    Ok(shim.on_event(move |event| print_event(is_json, &with_advice(event, &permission))))
}

fn with_tls(mut shim: Shim, args: &ShimTlsArgs) -> Shim {
    if let (Some(certificate), Some(key)) = (&args.listen_cert, &args.listen_cert_key) {
        let own = ServerCertificate::new(certificate, key);
        shim = shim.certificate(match &args.listen_client_cacert {
            Some(authorities) => own.client_authorities(authorities),
            None => own,
        });
    }
    let believing =
        |file: &Option<_>| file.as_ref().map_or_else(Tls::new, |file| Tls::new().authorities(file));
    let mut backend = believing(&args.backend_cacert);
    if let (Some(certificate), Some(key)) = (&args.backend_cert, &args.backend_cert_key) {
        backend = backend.certificate(certificate, key);
    }
    if args.backend_insecure_skip_tls_verify {
        backend = backend.without_verification();
    }
    let mut peers = believing(&args.peer_cacert);
    // Shims that serve only callers with a certificate demand one from each other, too.
    if let (Some(_), Some(certificate), Some(key)) =
        (&args.listen_client_cacert, &args.listen_cert, &args.listen_cert_key)
    {
        peers = peers.certificate(certificate, key);
    }
    shim.backend_tls(backend).peer_tls(peers)
}

/// Starts a shim, and prints where it listens.
pub async fn start(shim: Shim, args: &ShimRunArgs) -> Result<Running, CommandError> {
    let failed = |error| CommandError::Local(format!("the shim {:?} on {}: {error}", args.name, args.listen));
    let running = shim.start(&args.listen).await.map_err(failed)?;
    let scheme = if args.tls.listen_cert.is_some() { "https" } else { "http" };
    eprintln!("{} listens on {scheme}://{}, before {}", args.name, running.address(), args.backend);
    Ok(running)
}

/// Returns an event in which a refusal advises the whole permission of the shim.
fn with_advice(event: &Event, permission: &NeededPermission) -> Event {
    let mut event = event.clone();
    if let Event::Late { why } | Event::Misconfigured { why } = &mut event
        && let Some(widened) = permission.widen(why)
    {
        *why = widened;
    }
    event
}

fn print_event(is_json: bool, event: &Event) {
    if is_json {
        output::print_json(&json!(event));
    } else {
        say!("{event}");
    }
}
