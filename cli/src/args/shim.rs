//! Flags of `shim`, the proxy in front of a service.

use super::call_outcome::CallOutcomeArgs;
use clap::{Args, Subcommand};
use http::{HeaderName, StatusCode};
use oarlock_replicated::shim::{Caller, Route};
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `shim`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct ShimArgs {
    /// A verb, if the shim is not run.
    #[command(subcommand)]
    pub verb: Option<ShimVerb>,
    /// Settings of the shim to run.
    #[command(flatten)]
    pub run: Option<ShimRunArgs>,
    /// TLS settings. They cannot be part of `run`: clap takes an optional group of arguments for missing if
    /// it contains another group.
    #[command(flatten)]
    pub tls: ShimTlsArgs,
}

/// Arguments of `shim` without a verb.
#[derive(Clone, Debug, Args)]
pub struct ShimRunArgs {
    /// The shim's name. Shims with the same name are proxies for the same service, and share their records.
    #[arg(long)]
    pub name: String,
    /// The address to listen on: HOST:PORT, or :PORT for all addresses of this machine.
    #[arg(long, value_name = "ADDRESS", value_parser = listen)]
    pub listen: String,
    /// The service, as http://HOST:PORT or https://HOST:PORT.
    #[arg(long, value_name = "URL")]
    pub backend: String,
    /// A replicated service that calls, as NAME, or as NAME=2of3 if that many replicas must agree. May be repeated.
    ///
    /// All others name their calls by the header Idempotency-Key, and need no such flag. If the service's keys are not
    /// below /replicated/NAME, write NAME@ROOT or NAME=2of3@ROOT.
    #[arg(long = "caller", value_name = "NAME[=2of3]")]
    pub callers: Vec<Caller>,
    /// What to do with a call that was interrupted, as 'METHOD PATH=WHAT'. May be repeated; the first that fits counts.
    ///
    /// WHAT is `repeat` to send it again, `once` never to do so, or `ask /PATH/{key}` to ask the service whether it did
    /// it, with a GET. The METHOD may be left out. The last character of the PATH may be a *. Without a route, safe
    /// methods such as GET are repeated, and nothing else.
    #[arg(long = "route", value_name = "ROUTE")]
    pub routes: Vec<Route>,
    /// Timeout for the service's reply. A slower call has an unknown outcome, unless a route resolves it. A shim that
    /// is stopped waits equally long for running calls.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = crate::text::time)]
    pub reply_timeout: Duration,
    /// How long replies are kept. Callers must not retry a call after that.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = crate::text::time)]
    pub keep: Duration,
    /// A status, such as 503, with which the service says that it did nothing. May be repeated.
    #[arg(long = "undone", value_name = "STATUS")]
    pub undone: Vec<StatusCode>,
    /// Forward writes that have no idempotency key. They may be executed twice.
    #[arg(long)]
    pub allow_unnamed: bool,
    /// The header that tells callers apart: another caller cannot use the same Idempotency-Key.
    ///
    /// Take one whose value stays the same when a caller repeats a call. Authorization may change with each token.
    #[arg(long, value_name = "HEADER", default_value = "authorization")]
    pub caller_header: HeaderName,
    /// A header that names calls, besides Idempotency-Key, X-Idempotency-Key and PayPal-Request-Id. May be repeated.
    #[arg(long = "key-header", value_name = "HEADER")]
    pub key_headers: Vec<HeaderName>,
    /// Write names of headers as they came, for programs that tell X-Id from x-id. All are in lower case otherwise.
    #[arg(long)]
    pub keep_header_case: bool,
    /// Serve /livez, /readyz and /metrics at HOST:PORT or :PORT. Off by default.
    #[arg(long, value_name = "ADDRESS", value_parser = listen)]
    pub status: Option<String>,
    /// TLS with callers and with the service, copied from [`ShimArgs::tls`].
    #[arg(skip)]
    pub tls: ShimTlsArgs,
    /// The URL where other shims of this name reach this one; needed if replicas vote and --listen is :PORT.
    #[arg(long, value_name = "URL")]
    pub advertise: Option<String>,
    /// Prefix of its keys: /shims/NAME, unless given.
    #[arg(long)]
    pub root: Option<String>,
}

/// TLS settings of a shim. `--cacert` and the like are for its connection to Oarlock.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "TLS with callers and the service")]
pub struct ShimTlsArgs {
    /// The server certificate, followed by its chain (PEM). With it, callers use https://.
    #[arg(long, value_name = "FILE", requires = "listen_cert_key")]
    pub listen_cert: Option<PathBuf>,
    /// Its private key (PEM).
    #[arg(long, value_name = "FILE", requires = "listen_cert")]
    pub listen_cert_key: Option<PathBuf>,
    /// Require a client certificate from one of these CAs (PEM).
    #[arg(long, value_name = "FILE", requires = "listen_cert")]
    pub listen_client_cacert: Option<PathBuf>,
    /// The CA certificates to trust for a service at https:// (PEM). Default: those that this
    /// machine trusts.
    #[arg(long, value_name = "FILE")]
    pub backend_cacert: Option<PathBuf>,
    /// The client certificate for a service that requires one (PEM).
    #[arg(long, value_name = "FILE", requires = "backend_cert_key")]
    pub backend_cert: Option<PathBuf>,
    /// Its private key (PEM).
    #[arg(long, value_name = "FILE", requires = "backend_cert")]
    pub backend_cert_key: Option<PathBuf>,
    /// Do not verify the service's certificate. An attacker on the network can then read and change everything.
    #[arg(long, conflicts_with = "backend_cacert")]
    pub backend_insecure_skip_tls_verify: bool,
    /// The CA certificates of other shims of this name (PEM); needed only if replicas vote and callers use https://.
    #[arg(long, value_name = "FILE")]
    pub peer_cacert: Option<PathBuf>,
}

/// Arguments of `shim settle`.
#[derive(Debug, Args)]
pub struct ShimSettleArgs {
    /// The shim's name.
    pub name: String,
    /// The call, as `oarlock shim unknown` lists it.
    pub id: String,
    /// The outcome of the call.
    #[command(flatten)]
    pub outcome: CallOutcomeArgs,
    /// Prefix of its keys: /shims/NAME, unless given.
    #[arg(long)]
    pub root: Option<String>,
}

/// Verbs of `shim`.
#[derive(Debug, Subcommand)]
pub enum ShimVerb {
    /// List calls whose outcome is unknown.
    Unknown {
        /// The shim's name; all below /shims, unless given.
        name: Option<String>,
        /// Remove this call, or `all`, from the list, after you have dealt with it. May be repeated.
        #[arg(long, value_name = "ID", requires = "name")]
        clear: Vec<String>,
        /// Prefix of its keys: /shims/NAME, unless given.
        #[arg(long, requires = "name")]
        root: Option<String>,
    },
    /// Record the outcome of a call that is listed as unknown, so that its caller gets a response.
    Settle(ShimSettleArgs),
}

/// Parses an address to listen on. Without a host, it stands for all addresses of this machine.
pub fn listen(word: &str) -> Result<String, String> {
    let word = crate::text::unquoted(word);
    let port = word.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    if port.is_none() {
        return Err(format!("{word:?} is no address to listen on; write HOST:PORT or :PORT"));
    }
    Ok(if word.starts_with(':') { format!("0.0.0.0{word}") } else { word.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches;

    fn parse(words: &[&str]) -> Result<ShimArgs, clap::Error> {
        let matches = ShimArgs::augment_args(clap::Command::new("shim")).try_get_matches_from(words)?;
        ShimArgs::from_arg_matches(&matches)
    }

    #[test]
    fn a_shim_is_run_with_and_without_tls() {
        let plain = ["shim", "--name", "bank", "--listen", ":8080", "--backend", "http://127.0.0.1:9000"];
        let run = parse(&plain).expect("well-formed").run.expect("something to run");
        assert_eq!((&*run.name, &*run.listen), ("bank", "0.0.0.0:8080"));
        let tls = [&plain[..], &["--listen-cert", "a.crt", "--listen-cert-key", "a.key"]].concat();
        let args = parse(&tls).expect("well-formed");
        assert!(args.run.is_some() && args.tls.listen_cert == Some("a.crt".into()));
        assert!(parse(&tls[..9]).is_err(), "a certificate needs its key");
    }

    #[test]
    fn a_call_is_settled_with_one_outcome() {
        let settle = |more: &[&str]| parse(&[&["shim", "settle", "bank", "keys/7"], more].concat());
        assert!(settle(&["--not-executed"]).is_ok());
        assert!(settle(&["--executed", "200", "--header", "x-a: b: c", "--body", "paid"]).is_ok());
        for wrong in [&[][..], &["--executed", "200", "--not-executed"], &["--not-executed", "--body", "x"]] {
            assert!(settle(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_port_alone_means_all_addresses() {
        assert_eq!(listen(":8080"), Ok("0.0.0.0:8080".to_owned()));
        assert_eq!(listen("[::1]:80"), Ok("[::1]:80".to_owned()));
        for wrong in ["", "8080", "localhost", ":http"] {
            assert!(listen(wrong).expect_err(wrong).contains("HOST:PORT"));
        }
    }
}
