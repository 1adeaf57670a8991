//! TLS settings of clients: the servers' certificates that they trust, and their own certificate.

use crate::any_name::AnyName;
use crate::files::{self, Stamp, stamp};
use crate::{TlsError, provider, reasons};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme, SupportedProtocolVersion};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Time to wait for a server's verdict on the client's certificate. Most servers send something at once.
const VERDICT_TIMEOUT: Duration = Duration::from_millis(300);
/// A distant or busy server gets this multiple of the handshake's duration in addition.
const VERDICT_HANDSHAKES: u32 = 3;

/// Largest number of reads for that verdict. A limit is needed because a closed connection stays readable.
const READS_MAX: usize = 16;

/// Explanation for a server that ends the handshake without an alert.
const CLOSED_EARLY: &str = "it closed the connection during the TLS handshake; does this address speak TLS?";

/// TLS settings for connections to servers. Files are read for the first connection, and again when they have
/// changed. If they cannot be used then, the first connection fails; later ones keep the previous, valid
/// settings.
///
/// ```
/// use oarlock_tls::Tls;
///
/// let tls = Tls::new().authorities("/etc/oarlock/ca.crt").certificate("/etc/oarlock/app.crt", "/etc/oarlock/app.key");
/// ```
#[derive(Clone, Debug, Default)]
pub struct Tls {
    trust: Trust,
    certificate: Option<(PathBuf, PathBuf)>,
    revoked: Option<PathBuf>,
    server_name: Option<String>,
    is_any_name: bool,
    protocols: Vec<Vec<u8>>,
    rules: Option<ProtocolRules>,
    current: Arc<Mutex<Option<CurrentConfig>>>,
    /// Lets one thread at a time read the files for connections, so that a disk that hangs does not block all threads.
    reading: Arc<tokio::sync::Mutex<()>>,
}

/// The certificate authorities that a client trusts.
#[derive(Clone, Debug, Default)]
enum Trust {
    /// Authorities that the machine trusts.
    #[default]
    System,
    /// The authorities in this file.
    Authorities(PathBuf),
    /// A single authority, in DER.
    Authority(Vec<u8>),
    /// No verification: the connection is encrypted, but the server is not authenticated.
    Anybody,
}

/// The cipher suites and protocol versions that may be used.
#[derive(Clone, Debug)]
struct ProtocolRules {
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
}

#[derive(Clone, Debug)]
struct CurrentConfig {
    stamps: Vec<Stamp>,
    config: Arc<ClientConfig>,
    identity: Arc<ClientIdentity>,
}

impl Tls {
    /// Trusts the authorities that the machine trusts, and has no client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies a change. The files are read again for the new settings, also if this is a clone whose files
    /// were read.
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self.current = Arc::default();
        self.reading = Arc::default();
        self
    }

    /// Trusts only the authorities in this file, in PEM.
    pub fn authorities(self, file: impl Into<PathBuf>) -> Self {
        self.with(|tls| tls.trust = Trust::Authorities(file.into()))
    }

    /// Trusts only this authority. Its certificate is in DER.
    pub fn authority(self, certificate: Vec<u8>) -> Self {
        self.with(|tls| tls.trust = Trust::Authority(certificate))
    }

    /// Uses this client certificate if a server asks for one. Both files are in PEM.
    pub fn certificate(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.with(|tls| tls.certificate = Some((certificate.into(), key.into())))
    }

    /// Accepts every server certificate. The connection is encrypted, but an attacker on the way can pretend
    /// to be the server.
    pub fn without_verification(self) -> Self {
        self.with(|tls| tls.trust = Trust::Anybody)
    }

    /// Rejects certificates that this file revokes.
    pub fn revocations(self, file: impl Into<PathBuf>) -> Self {
        self.with(|tls| tls.revoked = Some(file.into()))
    }

    /// Sets the name in the server's certificate, if it is not the host of the address.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Accepts certificates of a trusted authority for any host. Whoever has another certificate of that
    /// authority can pretend to be the server.
    pub fn any_server_name(self) -> Self {
        self.with(|tls| tls.is_any_name = true)
    }

    /// Sets the application protocols (ALPN) to offer, such as `h2`.
    pub fn protocols(self, names: &[&str]) -> Self {
        let protocols: Vec<_> = names.iter().map(|name| name.as_bytes().to_vec()).collect();
        if self.protocols == protocols { self } else { self.with(|tls| tls.protocols = protocols) }
    }

    /// Sets the cipher suites and protocol versions that may be used. Default: all that rustls supports.
    pub fn rules(
        self,
        provider: Arc<CryptoProvider>,
        versions: Vec<&'static SupportedProtocolVersion>,
    ) -> Self {
        self.with(|tls| tls.rules = Some(ProtocolRules { provider, versions }))
    }

    /// Checks whether the settings can be used.
    ///
    /// # Errors
    /// The name of a file that cannot be used, with the reason.
    pub fn check(&self) -> Result<(), TlsError> {
        self.current().map(drop)
    }

    /// Returns the settings for a library that sets up TLS itself, such as a database driver. Call this for each
    /// connection, because files may have changed. The library has to apply the [`server_name`](Self::server_name)
    /// itself.
    ///
    /// # Errors
    /// Returns the name of a file that cannot be used, with the reason.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        self.current().map(|current| current.config)
    }

    /// Sets up TLS on a connection to this host.
    ///
    /// # Errors
    /// The connection broke, or one end does not accept the other; the text explains why.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let invalid = |what: String| io::Error::new(io::ErrorKind::InvalidInput, what);
        let current = self.current_without_blocking().await?.map_err(|error| invalid(error.to_string()))?;
        let host = self.server_name.as_deref().unwrap_or(host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| invalid(format!("no certificate can be for {host:?}")))?;
        let connected = async {
            let begun = Instant::now();
            let mut stream = TlsConnector::from(current.config).connect(name, stream).await?;
            // Only wait for HTTP/2: its servers send the first message. Other protocols wait for the client,
            // so this would wait in vain.
            if current.identity.was_requested.load(Relaxed)
                && stream.get_ref().1.alpn_protocol() == Some(b"h2")
            {
                wait_for_verdict(&mut stream, begun.elapsed()).await?;
            }
            Ok(stream)
        };
        connected.await.map_err(|error: io::Error| match reasons::of(&error) {
            Some(words) => io::Error::new(error.kind(), words),
            None if error.kind() == io::ErrorKind::UnexpectedEof => {
                io::Error::new(error.kind(), CLOSED_EARLY)
            }
            None => error,
        })
    }

    /// Returns the settings for a new connection. Reads the files on another thread, because a disk that hangs would
    /// block everything on this one.
    async fn current_without_blocking(&self) -> io::Result<Result<CurrentConfig, TlsError>> {
        let (tls, turn) = (self.clone(), self.reading.clone().lock_owned().await);
        let read = spawn_blocking(move || {
            // The thread keeps its turn even if the caller has given up.
            let _turn = turn;
            tls.current()
        });
        Ok(read.await?)
    }

    fn current(&self) -> Result<CurrentConfig, TlsError> {
        let stamps = self.stamps();
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(current) = current.as_ref().filter(|current| current.stamps == stamps) {
            return Ok(current.clone());
        }
        match (self.make(), &mut *current) {
            (Ok((config, identity)), _) => {
                let made = CurrentConfig { stamps, config: Arc::new(config), identity };
                *current = Some(made.clone());
                Ok(made)
            }
            // The files are being written, or contain a mistake. The previous settings stay in use.
            (Err(_), Some(current)) => Ok(current.clone()),
            (Err(error), None) => Err(error),
        }
    }

    fn stamps(&self) -> Vec<Stamp> {
        let authorities = match &self.trust {
            Trust::Authorities(file) => Some(file),
            Trust::System | Trust::Authority(_) | Trust::Anybody => None,
        };
        let certificate = self.certificate.iter().flat_map(|(certificate, key)| [certificate, key]);
        authorities.into_iter().chain(certificate).chain(&self.revoked).map(|file| stamp(file)).collect()
    }

    fn make(&self) -> Result<(ClientConfig, Arc<ClientIdentity>), TlsError> {
        let unusable = |error: rustls::Error| TlsError(format!("TLS cannot be set up: {error}"));
        let rules = self.rules.clone().unwrap_or_else(|| ProtocolRules {
            provider: provider(),
            versions: rustls::ALL_VERSIONS.to_vec(),
        });
        let builder = ClientConfig::builder_with_provider(rules.provider.clone())
            .with_protocol_versions(&rules.versions)
            .map_err(unusable)?;
        let roots = match &self.trust {
            Trust::Anybody => None,
            Trust::Authorities(file) => Some(files::authorities(file)?),
            Trust::Authority(certificate) => Some(single_authority(certificate)?),
            Trust::System => Some(system_authorities()?),
        };
        let builder = match roots {
            None => {
                let anybody = Arc::new(AcceptAnyServer(rules.provider.clone()));
                builder.dangerous().with_custom_certificate_verifier(anybody)
            }
            Some(roots) => {
                let mut verifier =
                    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), rules.provider.clone());
                if let Some(file) = &self.revoked {
                    verifier = verifier
                        .with_crls(files::revocations(file)?)
                        .only_check_end_entity_revocation()
                        .allow_unknown_revocation_status();
                }
                let strict = verifier.build().map_err(|error| TlsError(format!("no authority: {error}")))?;
                if self.is_any_name {
                    let any_name = Arc::new(AnyName { strict, trusted: self.trusted()? });
                    builder.dangerous().with_custom_certificate_verifier(any_name)
                } else {
                    builder.with_webpki_verifier(strict)
                }
            }
        };
        let certificate = match &self.certificate {
            None => None,
            Some((certificate, key)) => {
                let chain = files::certificates(certificate)?;
                let fits = CertifiedKey::from_der(chain, files::key(key)?, &rules.provider);
                Some(Arc::new(fits.map_err(|error| unfit(certificate, key, &error))?))
            }
        };
        let identity = Arc::new(ClientIdentity { certificate, was_requested: AtomicBool::new(false) });
        let mut config = builder.with_client_cert_resolver(identity.clone());
        config.alpn_protocols.clone_from(&self.protocols);
        // A resumed session would skip the verification of certificates.
        config.resumption = Resumption::disabled();
        Ok((config, identity))
    }
}

impl Tls {
    /// Returns the certificates that were configured one by one, without those of the machine.
    fn trusted(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        match &self.trust {
            Trust::Authorities(file) => files::certificates(file),
            Trust::Authority(certificate) => Ok(vec![CertificateDer::from(certificate.clone())]),
            Trust::System | Trust::Anybody => Ok(Vec::new()),
        }
    }
}

/// The client's certificate for servers that ask for one.
#[derive(Debug)]
struct ClientIdentity {
    certificate: Option<Arc<CertifiedKey>>,
    /// True if a server has asked for a certificate. All servers of a cluster behave alike.
    was_requested: AtomicBool,
}

impl ResolvesClientCert for ClientIdentity {
    fn resolve(&self, _authorities: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.was_requested.store(true, Relaxed);
        self.certificate.clone()
    }

    fn has_certs(&self) -> bool {
        self.certificate.is_some()
    }
}

/// Waits for the server's verdict on the client's certificate. With TLS 1.3 the server checks it when the
/// handshake is already complete for the client, so a rejection would arrive in place of the first response.
/// Completes when the server has sent anything, or nothing for some time.
async fn wait_for_verdict(stream: &mut TlsStream<TcpStream>, handshake: Duration) -> io::Result<()> {
    let received = async {
        for _ in 0..READS_MAX {
            if !stream.get_ref().1.wants_read() {
                break;
            }
            stream.get_ref().0.readable().await?;
            // Processes the received TLS messages without taking application data.
            poll_fn(|context| Pin::new(&mut *stream).poll_read(context, &mut ReadBuf::new(&mut []))).await?;
        }
        Ok(())
    };
    timeout(VERDICT_TIMEOUT + handshake * VERDICT_HANDSHAKES, received).await.unwrap_or(Ok(()))
}

/// Creates the error for a certificate and a key that cannot be used together.
pub fn unfit(certificate: &Path, key: &Path, error: &rustls::Error) -> TlsError {
    let (certificate, key) = (certificate.display(), key.display());
    TlsError(match error {
        rustls::Error::InconsistentKeys(_) => {
            format!("the key in {key} is not that of the certificate in {certificate}")
        }
        rustls::Error::InvalidCertificate(error) if reasons::is_old(error) => {
            format!("{certificate} is {}", reasons::OLD)
        }
        rustls::Error::InvalidCertificate(error) if reasons::is_critical(error) => {
            format!("{certificate} has {}", reasons::CRITICAL)
        }
        error => format!("the certificate in {certificate} and the key in {key} cannot be used: {error}"),
    })
}

/// Returns the authorities that the machine trusts. There are many, so they are read only once.
fn system_authorities() -> Result<RootCertStore, TlsError> {
    static ROOTS: OnceLock<RootCertStore> = OnceLock::new();
    let roots = ROOTS.get_or_init(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        roots
    });
    if roots.is_empty() {
        let what = "this machine trusts no certificate authority; install the package ca-certificates, or name a file \
            with the server's CA";
        return Err(TlsError(what.into()));
    }
    Ok(roots.clone())
}

fn single_authority(certificate: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    let added = roots.add(CertificateDer::from(certificate.to_vec()));
    added.map_err(|error| TlsError(format!("the authority's certificate cannot be used: {error}")))?;
    Ok(roots)
}

/// Accepts every server certificate.
#[derive(Debug)]
struct AcceptAnyServer(Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAnyServer {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let known = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let known = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_wait::{PATIENCE, stays_pending};
    use std::process::Command;
    use std::sync::mpsc;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_disk_that_hangs_blocks_no_other_task() {
        let directory = tempfile::tempdir().expect("made");
        let file = directory.path().join("ca.crt");
        // Opening a named pipe hangs until it is written to.
        assert!(Command::new("mkfifo").arg(&file).status().expect("it is installed").success());
        let (waiting, end) = mpsc::channel::<()>();
        let pipe = file.clone();
        std::thread::spawn(move || {
            // The time limit ends the test if the pipe blocks it.
            let _ = end.recv_timeout(PATIENCE);
            std::fs::write(pipe, "nothing")
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let socket = TcpStream::connect(address).await.expect("it listens");
        let tls = Tls::new().authorities(&file);
        let mut connected = Box::pin(tls.connect("localhost", socket));
        let is_pending = stays_pending(Duration::from_millis(50), &mut connected).await;
        assert!(is_pending, "the timer had to wait for the disk");
        drop(waiting);
        let error = connected.await.expect_err("the file has no certificate");
        assert!(error.to_string().contains("ca.crt"), "{error}");
    }

    #[test]
    fn a_clone_with_other_settings_does_not_use_the_old_ones() {
        let anybody = Tls::new().without_verification();
        anybody.check().expect("it needs no file");
        let missing = anybody.clone().authorities("/no/such.crt").check().expect_err("there is no such file");
        assert!(missing.to_string().contains("/no/such.crt"));
        let same = anybody.clone().protocols(&[]);
        assert!(Arc::ptr_eq(&same.current, &anybody.current), "what is the same is read once");
    }
}
