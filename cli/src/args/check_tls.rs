//! TLS settings of health checks for `https://` URLs: flags of `service register`, and the table `tls` of a
//! check in the agent's file.

use crate::error::CommandError;
use clap::Args;
use oarlock_client::registry::Check;
use serde::Deserialize;
use std::path::PathBuf;

/// TLS settings of health checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CheckTlsArgs {
    /// With https:// URLs: trust the CA certificates in this file (PEM) and no others. Default: those that this machine
    /// trusts.
    #[arg(id = "check_cacert", long = "check-cacert", value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// With https:// URLs: the client certificate for an instance that requires one (PEM).
    #[arg(id = "check_cert", long = "check-cert", value_name = "FILE", requires = "check_cert_key")]
    cert: Option<PathBuf>,
    /// The private key of --check-cert (PEM).
    #[arg(id = "check_cert_key", long = "check-cert-key", value_name = "FILE", requires = "check_cert")]
    cert_key: Option<PathBuf>,
    /// With https:// URLs: the name for which the instance's certificate is, if that is not the URL's host.
    #[arg(id = "check_server_name", long = "check-server-name", value_name = "NAME")]
    server_name: Option<String>,
    /// With https:// URLs: accept every certificate.
    #[arg(
        id = "check_insecure_skip_tls_verify",
        long = "check-insecure-skip-tls-verify",
        conflicts_with = "check_cacert"
    )]
    insecure_skip_tls_verify: bool,
}

impl CheckTlsArgs {
    /// Applies these settings to a check.
    pub fn apply_to(&self, mut check: Check) -> Result<Check, CommandError> {
        if let Some(file) = &self.cacert {
            check = check.authorities(file);
        }
        check = match (&self.cert, &self.cert_key) {
            (Some(certificate), Some(key)) => check.certificate(certificate, key),
            (None, None) => check,
            _ => {
                return Err(CommandError::Usage(
                    "cert and cert_key belong together: a check needs both or none".into(),
                ));
            }
        };
        if let Some(name) = &self.server_name {
            check = check.server_name(name);
        }
        Ok(if self.insecure_skip_tls_verify { check.without_verification() } else { check })
    }
}
