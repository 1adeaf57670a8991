//! A running server: the order in which its parts start and stop.

use crate::listeners::{Listeners, listen_for_dns, open_certificates, serves_https};
use futures::future::BoxFuture;
use oarlock_base::config::Config;
use oarlock_base::net::shutdown::ConnectionShutdown;
use oarlock_base::open_files;
use oarlock_base::tls::Authorities;
use oarlock_doors::auth::Authenticator;
use oarlock_node::shell::audit::Audit;
use oarlock_node::shell::lifecycle::MemberStartError;
use oarlock_node::shell::runtime::{ExitReason, MemberRuntime};
use oarlock_node::storage::data_dir::MEMBER;
use slog::{Logger, info, o, warn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Time for sending the last replies before connections are closed.
const LAST_REPLIES: Duration = Duration::from_millis(100);

/// A running server: a member of the cluster, and the doors through which clients reach it.
pub struct RunningServer {
    /// The member without its doors.
    pub node: MemberRuntime,
    /// Local addresses of the ports for clients.
    pub client_addresses: Vec<SocketAddr>,
    pub(crate) closing: ConnectionShutdown,
}

impl RunningServer {
    /// Starts the member and opens its doors.
    ///
    /// # Errors
    /// See [`MemberStartError`].
    pub fn start<'a>(
        config: &'a Config,
        logger: &'a Logger,
    ) -> BoxFuture<'a, Result<Self, MemberStartError>> {
        // Boxed, so that it is compiled here and not again in each program that starts a member.
        Box::pin(Self::begin(config, logger))
    }

    async fn begin(config: &Config, logger: &Logger) -> Result<Self, MemberStartError> {
        // The remarks come first, because they may explain why the member does not start.
        for remark in &config.remarks {
            warn!(logger, "about the settings"; "remark" => remark);
        }
        if let Some(remark) = config.tls.clear_text_warning(&config.addresses) {
            warn!(logger, "{}", remark);
        }
        for address in config.zookeeper.clear_text_addresses() {
            warn!(logger, "ZooKeeper clients connect without TLS; see --zookeeper-secure-listen"; "at" => address);
        }
        open_files::raise(logger);
        let shelf = open_certificates(config, logger)?;
        let audit = open_audit(config, logger)?;
        let listeners = Listeners::bind(config, shelf.as_ref()).await?;
        let dns = listen_for_dns(config).await?;
        let node = MemberRuntime::start(config, logger).await?;
        let client_addresses =
            listeners.client.iter().filter_map(|(listener, _)| listener.local_addr().ok()).collect();
        let member = Self { node, client_addresses, closing: ConnectionShutdown::default() };
        if let Some(audit) = audit {
            member.node.handle().set_audit_log(audit.clone());
            member.node.tasks().spawn(reopen_at_hangup(audit));
        }
        // Invitations name the authority of the client port, which a certificate for ZooKeeper's port alone is not.
        let https_store = if serves_https(config) { shelf.as_ref() } else { None };
        let authorities = https_store.map(|store| Authorities::new(store.clone(), &config.tls));
        let gate = Authenticator::start(&member.node, config, &config.data_dir.join(MEMBER), logger)
            .await
            .map_err(|error| MemberStartError::System {
                what: "cannot sign tokens",
                source: std::io::Error::other(error),
            })?;
        member.open_doors((listeners, dns), authorities, gate, config, logger)?;
        if let Some(shelf) = shelf {
            member.node.metrics().certificates.note("clients", &shelf);
            member.node.tasks().spawn(shelf.reload_changed_files(logger.new(o!("for" => "clients"))));
        }
        info!(logger, "serving clients"; "at" => format!("{:?}", member.client_addresses));
        Ok(member)
    }

    /// Stops without failing pending requests: clients are first told to use another member, and only requests after
    /// that are refused. Completes when the member has ended.
    pub async fn stop(&mut self) -> ExitReason {
        tokio::select! {
            ending = self.node.ended() => return ending,
            () = self.closing.close() => {}
        }
        self.node.shut_down();
        self.node.ended().await
    }

    /// Ends the remaining tasks after the member has ended.
    pub async fn close(self, ending: ExitReason) -> ExitReason {
        tokio::time::sleep(LAST_REPLIES).await;
        let audit = self.node.handle().audit_log().cloned();
        self.node.close().await;
        if let Some(audit) = audit {
            // The process ends, so a failure cannot be handled.
            let _ = tokio::task::spawn_blocking(move || audit.flush()).await;
        }
        ending
    }
}

/// Opens the audit log, if it is configured.
fn open_audit(config: &Config, logger: &Logger) -> Result<Option<Arc<Audit>>, MemberStartError> {
    let Some(options) = &config.auditing else { return Ok(None) };
    let opened = Audit::open(options, logger);
    opened.map(Some).map_err(|source| MemberStartError::System { what: "cannot write --audit-log", source })
}

/// Reopens the audit log at each SIGHUP, which a program sends after it has moved the file away.
async fn reopen_at_hangup(audit: Arc<Audit>) {
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    while hangup.recv().await.is_some() {
        audit.reopen();
    }
}
