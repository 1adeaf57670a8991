//! Listening port for connections from other members.

use super::conflicts::FIRST_CALLS;
use crate::planted_bugs::planted;
use crate::shell::lifecycle::{IdentitySource, MemberIdentity, MemberStartError};
use crate::shell::peer::PeerTransport;
use crate::shell::peer::empty_member::{StartingMember, answer_probes};
use crate::storage::data_dir::DataDir;
use oarlock_base::config::{ClusterStart, Config, Url, texts};
use oarlock_base::net;
use oarlock_base::net::listen::TransportSecurity;
use oarlock_base::observe::Metrics;
use oarlock_base::tasks::Tasks;
use oarlock_base::tls::CertificateStore;
use oarlock_proto::unstable::peer::ProbeReply;
use slog::{Logger, o, warn};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Port that is bound, but does not accept connections yet.
pub(super) struct PeerPort {
    listeners: Vec<(TcpListener, bool)>,
    certificates: Option<Arc<CertificateStore>>,
    /// Local IP address of the port, unless the port is bound to all addresses.
    pub(super) source: Option<IpAddr>,
}

impl PeerPort {
    pub(super) async fn open(config: &Config, logger: &Logger) -> Result<Self, MemberStartError> {
        let (shelf, addresses) = (open_peer_certificates(config, logger)?, &config.addresses);
        let (listeners, source) =
            listen(&addresses.listen_peer, "--listen-peer-urls", addresses.reuse_port).await?;
        Ok(Self { listeners, certificates: shelf, source })
    }

    /// Finds the identity of this member. A founding member without data, or a member with `--force-new-cluster`, first
    /// probes the others. It answers their probes meanwhile, because they may be doing the same.
    pub(super) async fn find_identity(
        &self,
        config: &Config,
        version: &'static str,
        logger: &Logger,
    ) -> Result<MemberIdentity, MemberStartError> {
        let tasks = Tasks::new(tokio::runtime::Handle::current());
        let is_founder = matches!(config.start, ClusterStart::New { .. });
        let mut starting =
            StartingMember { urls: texts(&config.addresses.advertise_peer), ..StartingMember::default() };
        let probes_first = match DataDir::read_marker(&config.data_dir)? {
            Some(marker) => {
                starting.reply = ProbeReply {
                    cluster_id: marker.cluster_id,
                    member_id: marker.member_id,
                    peer_urls: starting.urls.clone(),
                    ..ProbeReply::default()
                };
                config.force_new_cluster && !planted("silent_while_probing")
            }
            None => is_founder || config.missing_invitation.is_some(),
        };

        let starting = Arc::new(starting);
        if probes_first {
            for (listener, is_secure) in &self.listeners {
                let copy =
                    listener.as_fd().try_clone_to_owned().and_then(|copy| TcpListener::from_std(copy.into()));
                let copy = copy
                    .map_err(|source| MemberStartError::System { what: "cannot answer members", source })?;
                answer_probes(
                    copy,
                    opening(config, self.certificates.as_ref(), *is_secure),
                    starting.clone(),
                    &tasks,
                    logger,
                );
            }
        }

        let mut identity = MemberIdentity::find(config, version, logger).await;
        if identity.as_ref().is_ok_and(is_lone_founder) && config.wait_for_all_members {
            identity = wait_for_callers(config, &starting, logger).await.and(identity);
        }
        tasks.stop();
        tasks.stopped().await;
        identity
    }

    /// Accepts connections from other members.
    pub(super) fn serve(
        self,
        config: &Config,
        transport: &PeerTransport,
        tasks: &Tasks,
        metrics: &Metrics,
        logger: &Logger,
    ) -> Result<(), MemberStartError> {
        for (listener, is_secure) in self.listeners {
            transport
                .listen(listener, opening(config, self.certificates.as_ref(), is_secure))
                .map_err(|source| MemberStartError::System { what: "cannot answer members", source })?;
        }
        if let Some(shelf) = self.certificates {
            metrics.certificates.note("members", &shelf);
            tasks.spawn(shelf.reload_changed_files(logger.new(o!("for" => "members"))));
        }
        Ok(())
    }
}

fn is_lone_founder(identity: &MemberIdentity) -> bool {
    matches!(identity.source, IdentitySource::Founder(_)) && identity.members.len() == 1
}

/// Refuses to found a cluster of one at an address that a running cluster calls. Nothing is stored, so stopping that
/// cluster frees the address.
async fn wait_for_callers(
    config: &Config,
    starting: &StartingMember,
    logger: &Logger,
) -> Result<(), MemberStartError> {
    warn!(
        logger,
        "--wait-for-all-members has nobody to wait for, because --initial-cluster names no other member. If \
        this member loses its data while the others are down, it founds an empty cluster"
    );
    if !config.addresses.has_explicit_peer_urls {
        return Ok(());
    }
    tokio::time::sleep(FIRST_CALLS).await;
    match starting.caller.get() {
        Some(caller) => Err(MemberStartError::address_in_use(caller, &config.name)),
        None => Ok(()),
    }
}

fn opening(
    config: &Config,
    certificates: Option<&Arc<CertificateStore>>,
    is_secure: bool,
) -> TransportSecurity {
    match certificates {
        Some(shelf) if config.tls.may_peers_be_clear => TransportSecurity::Either(shelf.clone()),
        Some(shelf) if config.tls.are_peers_secure || is_secure => TransportSecurity::Tls(shelf.clone()),
        Some(_) | None => TransportSecurity::Clear,
    }
}

/// Opens the certificates for connections from other members, if the port speaks TLS.
///
/// # Errors
/// A file cannot be used.
pub fn open_peer_certificates(
    config: &Config,
    logger: &Logger,
) -> Result<Option<Arc<CertificateStore>>, MemberStartError> {
    let (tls, addresses) = (&config.tls, &config.addresses);
    let is_secure = tls.are_peers_secure || addresses.listen_peer.iter().any(Url::is_secure);
    let hosts = addresses.advertise_peer.iter().map(|url| url.host().to_owned()).collect();
    let open = || CertificateStore::open(&tls.peer, hosts, &[], &logger.new(o!("for" => "members")));
    Ok(is_secure.then(open).transpose()?)
}

/// Binds all addresses. Returns each listener with a flag for TLS, and the first local IP address that is not a
/// wildcard.
///
/// # Errors
/// [`MemberStartError::Listen`] for the first address that cannot be bound.
pub async fn listen(
    urls: &[Url],
    setting: &'static str,
    reuse_port: bool,
) -> Result<(Vec<(TcpListener, bool)>, Option<IpAddr>), MemberStartError> {
    let mut listeners = Vec::new();
    let listed: Vec<String> = urls.iter().map(Url::authority).collect();
    for url in urls {
        let refused = |source| MemberStartError::Listen { url: url.to_string(), setting, source };
        let bound = net::listen::listen(&url.authority(), &listed, reuse_port).await.map_err(refused)?;
        listeners.extend(bound.into_iter().map(|listener| (listener, url.is_secure())));
    }
    let mut bound = listeners.iter().filter_map(|(listener, _)| listener.local_addr().ok());
    let source = bound.find(|address| !address.ip().is_unspecified()).map(|address| address.ip());
    Ok((listeners, source))
}
