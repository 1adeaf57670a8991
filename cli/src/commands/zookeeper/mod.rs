//! zookeeper import, verify, freeze, export: move a ZooKeeper ensemble to Oarlock, and back.

mod connection;
mod export;
mod handover;
mod import;
mod quotas;
mod servers;
mod settings;
mod summary;
mod verify;

use crate::args::{CommonArgs, ZooKeeperFilesArgs, ZooKeeperVerb};
use crate::commands::etcd::with_advice;
use crate::commands::way_back::{VerifiedMark, check_none_listens, check_oarlock_stopped, check_stopped};
use crate::error::{CommandError, ExitResult};
use bytes::Bytes;
use connection::ZnodeServer;
use indicatif::{ProgressBar, ProgressStyle};
use oarlock_types::tree::{acl, path};
use oarlock_zookeeper_files::{AcceptedDoubts, LoadedEnsemble, PersistedZnode, ReadEvent};
use std::path::Path;
use std::process::ExitCode;

/// ZooKeeper's own subtree. Only two of its ACLs are moved, because its `config` names the old servers.
const BUILT_IN: &[u8] = b"/zookeeper";
const IMPORT_AGAIN: &str = "Send no clients to Oarlock yet. If this is the move, stop all ZooKeeper servers, and copy their \
    files again. Then repeat `oarlock zookeeper import` with a new file, and restore that into new data directories";
const EXPORT_AGAIN: &str = "Do not stop Oarlock, and send no clients to ZooKeeper. To go on, delete the export, and begin \
    again with `oarlock zookeeper freeze`. To stay with Oarlock, add --undo";
const COPY_AGAIN: &str = "Send no clients to ZooKeeper yet. Start all its servers with only the export's version-2, and run \
    `oarlock zookeeper verify` again";

/// Runs a verb.
pub async fn run(common: &CommonArgs, verb: ZooKeeperVerb) -> ExitResult {
    match verb {
        ZooKeeperVerb::Import { files, to, settings } => import::run(common, &files, &to, &settings)?,
        ZooKeeperVerb::Verify { files, server, way_back: true, .. } if server.is_empty() => {
            let checked = handover::check_export_is_final(common, export_directory(&files)?).await;
            checked.map_err(|error| with_advice(error, EXPORT_AGAIN))?;
        }
        ZooKeeperVerb::Verify {
            files,
            server,
            stopped,
            way_back,
            secure,
            super_password_file,
            super_user,
        } => {
            let login = super_password_file.map(|file| verify::read_login(&super_user, &file)).transpose()?;
            let tls = if secure { Some(common.tls.tls()?.unwrap_or_default()) } else { None };
            let servers = Vec::from_iter(server.into_iter().map(|address| ZnodeServer {
                address,
                tls: tls.clone(),
                login: login.clone(),
                timeout: common.timeout,
            }));

            if way_back {
                let mark = VerifiedMark::of(export_directory(&files)?);
                let checked = check_oarlock_stopped(common, &mark, async |_| false).await;
                checked.map_err(|error| with_advice(error, EXPORT_AGAIN))?;
                mark.require("oarlock zookeeper freeze")?;
                let compared = compare_with_new_ensemble(common, &files, &servers).await;
                compared.map_err(|error| with_advice(error, COPY_AGAIN))?;
            } else if stopped.is_empty() {
                verify::run(common, &load(&files)?, &servers).await?;
            } else {
                let compared = compare_stopped_ensemble(common, &files, &stopped, &servers).await;
                compared.map_err(|error| with_advice(error, IMPORT_AGAIN))?;
            }
        }
        ZooKeeperVerb::Freeze { undo, force } => super::etcd::freeze_oarlock(common, undo, force).await?,
        ZooKeeperVerb::Export { snapshot, to, drop_unsupported } => {
            VerifiedMark::of(&to).withdraw()?;
            export::run(common, &snapshot, &to, drop_unsupported)?
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn compare_with_new_ensemble(
    common: &CommonArgs,
    export: &ZooKeeperFilesArgs,
    named: &[ZnodeServer],
) -> Result<(), CommandError> {
    servers::check_all_named(named).await?;
    verify::run(common, &load(export)?, named).await
}

async fn compare_stopped_ensemble(
    common: &CommonArgs,
    files: &ZooKeeperFilesArgs,
    stopped: &[String],
    targets: &[ZnodeServer],
) -> Result<(), CommandError> {
    check_stopped(common, "ZooKeeper", stopped).await?;
    let ensemble = load(files)?;
    servers::check_majority_named(&ensemble, stopped, files.directories.len())?;
    // A wrong port in --stopped refuses connections, too.
    check_none_listens(common, "ZooKeeper", &servers::election_addresses(&ensemble)).await?;
    verify::run(common, &ensemble, targets).await
}

fn export_directory(files: &ZooKeeperFilesArgs) -> Result<&Path, CommandError> {
    match &files.directories[..] {
        [export] => Ok(export),
        _ => Err(CommandError::Usage("--way-back takes one directory, that of the export".into())),
    }
}

/// Reads ZooKeeper's files, and shows the progress.
fn load(files: &ZooKeeperFilesArgs) -> Result<LoadedEnsemble, CommandError> {
    let accepted = AcceptedDoubts { wrong_digest: files.ignore_digest, no_snapshot: files.allow_no_snapshot };
    let mut report = |event: ReadEvent<'_>| match event {
        ReadEvent::Reading(file) => eprintln!("reading {}", file.display()),
        ReadEvent::Warning(warning) => eprintln!("warning: {warning}"),
    };
    oarlock_zookeeper_files::load(&files.directories, accepted, &mut report)
        .map_err(|error| CommandError::Local(error.to_string()))
}

/// The znodes outside of [`BUILT_IN`], each parent before its children.
fn user_znodes(ensemble: &LoadedEnsemble) -> impl Iterator<Item = (&Bytes, &PersistedZnode)> {
    ensemble.tree.znodes.iter().filter(|(path, _)| !path::is_within(path, BUILT_IN))
}

/// The built-in znodes whose ACLs an administrator has changed. `config` is empty and read-only on Oarlock.
fn restricted_built_ins(ensemble: &LoadedEnsemble) -> impl Iterator<Item = (&Bytes, &PersistedZnode)> {
    let znodes = [BUILT_IN, b"/zookeeper/quota"]
        .into_iter()
        .filter_map(|path| ensemble.tree.znodes.get_key_value(path));
    znodes.filter(|(_, znode)| !acl::is_open(&znode.acl))
}

/// Announces a step that visits the znodes, and returns its progress bar.
fn znode_progress(doing: &str, ensemble: &LoadedEnsemble) -> ProgressBar {
    eprintln!("{doing}");
    let style = ProgressStyle::with_template("{wide_bar} {human_pos}/{human_len} znodes {eta}")
        .expect("the template is well-formed");
    ProgressBar::new(user_znodes(ensemble).count() as u64).with_style(style)
}
