//! `oarlockd --check`: reads the files that the settings name. It changes nothing and opens no port, so it also works
//! beside a running member.

use crate::listeners::{open_certificates, open_keytab};
use oarlock_base::config::{Config, ServedCertificate};
use oarlock_doors::auth::tokens::Tokens;
use oarlock_node::shell::lifecycle::refuse_etcd_directory;
use oarlock_node::shell::runtime::open_peer_certificates;
use oarlock_node::storage::data_dir::DataDir;
use slog::{Logger, warn};
use std::error::Error;
use std::io::Write;

/// Checks certificates, keys and the data directory, and logs the warnings that a start would. Then prints the
/// settings in effect, and the memory limit.
///
/// # Errors
/// The first reason why the member would not start, with the line of the settings file if there is one.
pub fn run(config: &Config, logger: &Logger) -> Result<(), String> {
    for remark in &config.remarks {
        warn!(logger, "about the settings"; "remark" => remark);
    }
    check_files(config, logger).map_err(|error| {
        let message = error.to_string();
        config.lines.locate(&message).unwrap_or(message)
    })?;
    let limit = &config.memory_limit;
    let memory = format!("# The memory limit is {} MiB, from {}", limit.bytes >> 20, limit.source);
    let lines = config.in_effect.iter().chain([&memory]).map(String::as_str);
    for line in lines.chain(["# The settings are valid. All others have their defaults: see oarlockd --help"])
    {
        // The exit code is the result, also if nobody reads the output.
        let _ = writeln!(std::io::stdout(), "{line}");
    }
    Ok(())
}

fn check_files(config: &Config, logger: &Logger) -> Result<(), Box<dyn Error>> {
    open_certificates(config, logger)?;
    open_keytab(config)?;
    let peer = &config.tls.peer;
    let is_verified =
        peer.authorities.is_some() || matches!(peer.certificate, ServedCertificate::SelfSigned(_));
    // Without these, the result would depend on the authorities of the machine.
    if open_peer_certificates(config, logger)?.is_some() && is_verified {
        config.tls.outgoing_to_members().check()?;
    }
    Tokens::new(&config.authentication.tokens)?;
    let directory = &config.data_dir;
    if directory.exists() && !directory.is_dir() {
        return Err(format!("--data-dir {} is not a directory", directory.display()).into());
    }
    refuse_etcd_directory(directory)?;
    match DataDir::read_marker(directory)?.filter(|marker| marker.name != config.name) {
        Some(marker) => {
            let (name, directory) = (&config.name, directory.display());
            Err(format!("--name is {name:?}, but {directory} belongs to member {:?}", marker.name).into())
        }
        None => Ok(()),
    }
}
