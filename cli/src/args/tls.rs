//! TLS flags and variables for connections to the cluster, named as etcdctl's.

use super::connection::{ChildVariable, for_child};
use super::settings_file::ClusterSettings;
use crate::error::CommandError;
use clap::Args;
use clap::builder::FalseyValueParser;
use oarlock_client::Tls;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

const INSECURE_VARIABLE: &str = "OARLOCK_INSECURE_SKIP_TLS_VERIFY";

/// TLS settings. With any of these, endpoints without a scheme are `https://`.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Global options, for https:// endpoints")]
pub struct TlsArgs {
    /// The CA certificates to trust (PEM). Default: those that this machine trusts.
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", env = "OARLOCK_CACERT")]
    cacert: Option<OsString>,
    /// Your client certificate, if the cluster requires one (PEM).
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", env = "OARLOCK_CERT")]
    cert: Option<OsString>,
    /// The private key of --cert (PEM). Before the command, you may also write --key.
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", env = "OARLOCK_CERT_KEY")]
    cert_key: Option<OsString>,
    /// Another name for `--cert-key`, as etcdctl has it. Not global, because some verbs have a `--key` of
    /// their own.
    #[arg(id = "key_of_certificate", long = "key", hide = true, value_name = "FILE")]
    key: Option<OsString>,
    /// Do not verify the server's certificate. An attacker on the network can then read and change everything.
    #[arg(
        long,
        global = true,
        hide_short_help = true,
        env = INSECURE_VARIABLE,
        value_parser = FalseyValueParser::new()
    )]
    insecure_skip_tls_verify: bool,
    /// The settings file's values, which apply where flags and variables give none.
    #[arg(skip)]
    pub(super) file: TlsFileSettings,
}

/// TLS settings from the settings file.
#[derive(Clone, Debug, Default)]
pub(super) struct TlsFileSettings {
    cacert: Option<PathBuf>,
    cert: Option<PathBuf>,
    cert_key: Option<PathBuf>,
    insecure_skip_tls_verify: bool,
}

impl From<&ClusterSettings> for TlsFileSettings {
    fn from(cluster: &ClusterSettings) -> Self {
        let ClusterSettings { cacert, cert, cert_key, insecure_skip_tls_verify, .. } = cluster.clone();
        Self { cacert, cert, cert_key, insecure_skip_tls_verify }
    }
}

/// Takes an empty value, such as of a variable that a script did not fill, for a missing one.
fn non_empty(path: &Option<OsString>) -> Option<&Path> {
    path.as_deref().filter(|path| !path.is_empty()).map(Path::new)
}

fn has_insecure_variable() -> bool {
    std::env::var_os(INSECURE_VARIABLE).is_some_and(|value| !value.is_empty())
}

impl TlsArgs {
    /// Drops the values that came from variables. `is_typed` says whether the flag with an id was typed.
    pub(super) fn keep_only(&mut self, is_typed: impl Fn(&str) -> bool) {
        self.cacert.take_if(|_| !is_typed("cacert"));
        self.cert.take_if(|_| !is_typed("cert"));
        self.cert_key.take_if(|_| !is_typed("cert_key"));
        self.insecure_skip_tls_verify &= is_typed("insecure_skip_tls_verify");
    }

    /// The values of flags and variables, as variables for a child process.
    pub(super) fn child_variables(&self) -> Vec<ChildVariable> {
        let mut variables = vec![
            ("OARLOCK_CACERT", non_empty(&self.cacert).map(for_child)),
            ("OARLOCK_CERT", non_empty(&self.cert).map(for_child)),
            ("OARLOCK_CERT_KEY", self.given_key().map(for_child)),
        ];
        if self.insecure_skip_tls_verify || has_insecure_variable() {
            variables.push((INSECURE_VARIABLE, Some(self.insecure_skip_tls_verify.to_string().into())));
        }
        variables
    }

    /// The file with the client certificate, if there is one.
    pub fn certificate_file(&self) -> Option<&Path> {
        non_empty(&self.cert).or(self.file.cert.as_deref())
    }

    fn given_key(&self) -> Option<&Path> {
        non_empty(&self.key).or_else(|| non_empty(&self.cert_key))
    }

    /// True if the server's certificate is not verified. A CA or the variable overrides the settings file.
    fn is_insecure(&self) -> bool {
        let is_overridden = has_insecure_variable() || non_empty(&self.cacert).is_some();
        self.insecure_skip_tls_verify || (self.file.insecure_skip_tls_verify && !is_overridden)
    }

    /// TLS settings from flags, variables and the settings file; `None` without any.
    pub fn tls(&self) -> Result<Option<Tls>, CommandError> {
        let authorities = non_empty(&self.cacert).or(self.file.cacert.as_deref());
        // A certificate and its key come from the same source.
        let (certificate, key) = match (non_empty(&self.cert), self.given_key()) {
            (None, None) => (self.file.cert.as_deref(), self.file.cert_key.as_deref()),
            given => given,
        };
        // Turning verification back on must not turn TLS off.
        let is_named = self.insecure_skip_tls_verify || self.file.insecure_skip_tls_verify;
        if authorities.is_none() && certificate.is_none() && key.is_none() && !is_named {
            return Ok(None);
        }
        let tls = authorities.map_or_else(Tls::new, |file| Tls::new().authorities(file));
        let tls = match (certificate, key) {
            (Some(certificate), Some(key)) => tls.certificate(certificate, key),
            (None, None) => tls,
            (Some(_), None) => {
                return Err(CommandError::Usage("--cert needs its key: add --cert-key FILE".into()));
            }
            (None, Some(_)) => {
                return Err(CommandError::Usage("a key needs its certificate: add --cert FILE".into()));
            }
        };
        Ok(Some(if self.is_insecure() { tls.without_verification() } else { tls }))
    }
}
