//! Sockets for clients, and the certificates of those that speak TLS.

use oarlock_base::config::{Config, ServedCertificate, Url};
use oarlock_base::net::listen::{self as sockets, TransportSecurity};
use oarlock_base::tls::CertificateStore;
use oarlock_doors::discovery::dns::Sockets;
use oarlock_node::shell::lifecycle::MemberStartError;
use oarlock_node::shell::runtime::listen;
use oarlock_zookeeper::KerberosAcceptor;
use slog::{Logger, o};
use std::sync::Arc;
use tokio::net::TcpListener;

/// Bound ports for clients.
pub(crate) struct Listeners {
    /// Ports that serve all APIs.
    pub(crate) client: Vec<(TcpListener, TransportSecurity)>,
    /// Ports that serve only metrics and health checks.
    pub(crate) metrics: Vec<(TcpListener, TransportSecurity)>,
    /// Ports that speak ZooKeeper's protocol.
    pub(crate) zookeeper: Vec<(TcpListener, TransportSecurity)>,
    /// Checker of Kerberos logins on those ports.
    pub(crate) kerberos: Option<Arc<KerberosAcceptor>>,
}

impl Listeners {
    /// Binds the configured addresses.
    pub(crate) async fn bind(
        config: &Config,
        shelf: Option<&Arc<CertificateStore>>,
    ) -> Result<Self, MemberStartError> {
        let secure = |(socket, is_secure)| match shelf {
            Some(shelf) if is_secure => (socket, TransportSecurity::Tls(shelf.clone())),
            Some(_) | None => (socket, TransportSecurity::Clear),
        };
        let addresses = &config.addresses;
        let reuse_port = addresses.reuse_port;
        let (client, _) = listen(&addresses.listen_client, "--listen-client-urls", reuse_port).await?;
        let (metrics, _) = listen(&addresses.listen_metrics, "--listen-metrics-urls", reuse_port).await?;
        let zookeeper = listen_for_zookeeper(config).await?;
        let secured = |sockets: Vec<_>| sockets.into_iter().map(secure).collect();
        Ok(Self {
            client: secured(client),
            metrics: secured(metrics),
            zookeeper: secured(zookeeper),
            kerberos: open_keytab(config)?,
        })
    }
}

/// Binds the sockets for ZooKeeper's clients. Returns each with whether it speaks TLS.
async fn listen_for_zookeeper(config: &Config) -> Result<Vec<(TcpListener, bool)>, MemberStartError> {
    let mut all = Vec::new();
    let listed = [config.zookeeper.listen.as_slice(), &config.zookeeper.secure_listen].concat();
    for (authorities, setting, is_secure) in [
        (&config.zookeeper.listen, "--zookeeper-listen", false),
        (&config.zookeeper.secure_listen, "--zookeeper-secure-listen", true),
    ] {
        for authority in authorities {
            let refused = |source| MemberStartError::Listen { url: authority.clone(), setting, source };
            let bound =
                sockets::listen(authority, &listed, config.addresses.reuse_port).await.map_err(refused)?;
            all.extend(bound.into_iter().map(|socket| (socket, is_secure)));
        }
    }
    Ok(all)
}

/// Prepares logins by Kerberos, if the member has a keytab and a port for ZooKeeper's clients.
pub(crate) fn open_keytab(config: &Config) -> Result<Option<Arc<KerberosAcceptor>>, MemberStartError> {
    let (Some(settings), true) = (&config.zookeeper.access.kerberos, config.zookeeper.is_on()) else {
        return Ok(None);
    };
    KerberosAcceptor::new(settings, &config.data_dir).map(Some).map_err(MemberStartError::Kerberos)
}

/// Binds the sockets for DNS.
pub(crate) async fn listen_for_dns(config: &Config) -> Result<Vec<Sockets>, MemberStartError> {
    let mut all = Vec::new();
    for authority in &config.dns.listen {
        let bound = Sockets::bind(authority, &config.dns.listen).await;
        let refused =
            |source| MemberStartError::Listen { url: authority.clone(), setting: "--dns-listen", source };
        all.extend(bound.map_err(refused)?);
    }
    Ok(all)
}

/// Returns whether a port for clients or for metrics has an `https` URL.
pub(crate) fn serves_https(config: &Config) -> bool {
    let addresses = &config.addresses;
    addresses.listen_client.iter().chain(&addresses.listen_metrics).any(Url::is_secure)
}

/// Opens the certificates for clients' connections, if one of the ports speaks TLS.
pub(crate) fn open_certificates(
    config: &Config,
    logger: &Logger,
) -> Result<Option<Arc<CertificateStore>>, MemberStartError> {
    let is_used = serves_https(config) || !config.zookeeper.secure_listen.is_empty();
    // ZooKeeper's clients are not told the advertised URLs, so a certificate for them alone may have other names.
    let needs_hosts =
        serves_https(config) || matches!(config.tls.client.certificate, ServedCertificate::SelfSigned(_));
    let advertised = if needs_hosts { config.addresses.advertise_client.as_slice() } else { &[] };
    let hosts = || advertised.iter().map(|url| url.host().to_owned()).collect();
    let logger = logger.new(o!("for" => "clients"));
    let open = || CertificateStore::open(&config.tls.client, hosts(), &["h2", "http/1.1"], &logger);
    Ok(is_used.then(open).transpose()?)
}
