//! TLS settings, under etcd's names.

use super::setting_sources::{expand_home, split_list};
use super::{Addresses, ConfigError, Settings, Url};
use rustls::SupportedCipherSuite;
use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use std::path::PathBuf;
use std::sync::Arc;

/// TLS settings of all connections.
#[derive(Clone, Debug, Default)]
pub struct TlsSettings {
    /// Settings for connections with clients.
    pub client: ConnectionTls,
    /// Settings for connections between members.
    pub peer: ConnectionTls,
    /// True if members use TLS at every peer address, whatever its URL says.
    pub are_peers_secure: bool,
    /// True if other members may connect without TLS all the same.
    pub may_peers_be_clear: bool,
}

/// TLS settings for one kind of connection.
#[derive(Clone, Debug, Default)]
pub struct ConnectionTls {
    /// Certificate that this member serves with.
    pub certificate: ServedCertificate,
    /// Certificate that this member uses when it connects to others; `None` for the same one.
    pub outgoing_certificate: Option<CertificatePair>,
    /// File with the certificate authorities that this member trusts.
    pub authorities: Option<PathBuf>,
    /// True if etcd's flag `--client-cert-auth` or `--peer-client-cert-auth` is set, which requires a certificate of
    /// whoever connects.
    pub client_cert_auth: bool,
    /// File with revoked certificates.
    pub revoked: Option<PathBuf>,
    /// Allowed common names of certificates; empty allows all.
    pub common_names: Vec<String>,
    /// Allowed host names of certificates; empty allows all.
    pub hosts: Vec<String>,
    /// Allowed TLS versions and cipher suites.
    pub rules: TlsRestrictions,
}

/// A certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificatePair {
    /// File with the certificate and its intermediate certificates.
    pub certificate: PathBuf,
    /// File with the private key.
    pub key: PathBuf,
}

/// Certificate that a member serves with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ServedCertificate {
    /// Connections are in clear text, without a certificate.
    #[default]
    Nothing,
    /// Certificate from files.
    Files(CertificatePair),
    /// Self-signed certificate that the member generates, valid for this number of years.
    SelfSigned(u32),
}

/// Allowed TLS versions and cipher suites.
#[derive(Clone, Debug)]
pub struct TlsRestrictions {
    /// TLS versions.
    pub versions: Vec<&'static rustls::SupportedProtocolVersion>,
    /// Provider with the allowed cipher suites.
    pub provider: Arc<CryptoProvider>,
}

impl Default for TlsRestrictions {
    fn default() -> Self {
        Self { versions: vec![&TLS13, &TLS12], provider: oarlock_tls::provider() }
    }
}

impl TlsSettings {
    pub(super) fn from_settings(
        settings: &Settings,
        addresses: &Addresses,
        remarks: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let rules = TlsRestrictions::from_settings(settings, remarks)?;
        let client = of_clients(settings, rules.clone())?;
        let peer = of_peers(settings, rules)?;
        let is_secure = |urls: &[Url]| urls.iter().any(Url::is_secure);
        let needs = |what: &'static str, flags: &str| Err(ConfigError::bad(what, format!("needs {flags}")));
        let are_clients_secure = is_secure(&addresses.listen_client) || is_secure(&addresses.listen_metrics);
        if client.certificate == ServedCertificate::Nothing && are_clients_secure {
            return needs("listen-client-urls", "--cert-file and --key-file, or --auto-tls, for https://");
        }
        let is_zookeeper_secure = !split_list(&settings.zookeeper_secure_listen).is_empty();
        if client.certificate == ServedCertificate::Nothing && is_zookeeper_secure {
            return needs("zookeeper-secure-listen", "--cert-file and --key-file, or --auto-tls");
        }
        if client.certificate != ServedCertificate::Nothing && !are_clients_secure && !is_zookeeper_secure {
            remarks.push(
                "clients are served in clear text, although there is a certificate for them: write https:// in \
                 --listen-client-urls"
                    .into(),
            );
        }
        let (are_peers_secure, may_peers_be_clear) = match settings.peer_tls.as_deref() {
            None | Some("") => (false, false),
            Some("require") => (true, false),
            Some("allow") => (true, true),
            Some(other) => {
                return Err(ConfigError::bad("peer-tls", format!("is {other:?}; write require or allow")));
            }
        };
        let is_peer_port_secure = are_peers_secure || is_secure(&addresses.listen_peer);
        if peer.certificate == ServedCertificate::Nothing && is_peer_port_secure {
            let what = if are_peers_secure { "peer-tls" } else { "listen-peer-urls" };
            return needs(what, "--peer-cert-file and --peer-key-file, or --peer-auto-tls, for TLS");
        }
        if is_peer_port_secure && !may_peers_be_clear && !addresses.advertise_peer.iter().all(Url::is_secure)
        {
            remarks.push(
                "other members are told an http:// address, where this one speaks TLS alone: write https:// in \
                 --initial-advertise-peer-urls"
                    .into(),
            );
        }
        if is_peer_port_secure && peer.authorities.is_none() {
            remarks.push(
                "whoever reaches the members' addresses can read all data: members encrypt, and do not ask who \
                 calls; see --peer-trusted-ca-file"
                    .into(),
            );
        }
        Ok(Self { client, peer, are_peers_secure, may_peers_be_clear })
    }

    /// Returns the client settings for connections to other members. Self-signed certificates that members generate
    /// cannot be verified, so they are accepted without verification.
    pub fn outgoing_to_members(&self) -> oarlock_tls::Tls {
        let tls = self.peer.outgoing();
        match (&self.peer.authorities, &self.peer.certificate) {
            (None, ServedCertificate::SelfSigned(_)) => tls.without_verification(),
            _ => tls,
        }
    }

    /// Returns a warning if others than this machine can connect in clear text.
    pub fn clear_text_warning(&self, addresses: &Addresses) -> Option<String> {
        let is_open = |urls: &[Url]| urls.iter().any(|url| !url.is_secure() && !url.is_loopback());
        let peers = !self.are_peers_secure && is_open(&addresses.listen_peer);
        let who = match (is_open(&addresses.listen_client), peers) {
            (false, false) => return None,
            (true, false) => "clients",
            (false, true) => "other members",
            (true, true) => "clients and other members",
        };
        Some(format!(
            "{who} are spoken to in clear text: whoever is on the way can read and change everything. \
             `oarlock certs make` makes certificates"
        ))
    }
}

fn of_clients(settings: &Settings, rules: TlsRestrictions) -> Result<ConnectionTls, ConfigError> {
    let made = settings.auto_tls.unwrap_or(false).then(|| validity(settings));
    let pair = pair(("cert-file", &settings.cert_file), ("key-file", &settings.key_file))?;
    let security = ConnectionTls {
        certificate: ServedCertificate::of(pair, made),
        outgoing_certificate: self::pair(
            ("client-cert-file", &settings.client_cert_file),
            ("client-key-file", &settings.client_key_file),
        )?,
        authorities: path(&settings.trusted_ca_file)?,
        client_cert_auth: settings.client_cert_auth.unwrap_or(false),
        revoked: path(&settings.client_crl_file)?,
        common_names: Vec::new(),
        hosts: split_list(&settings.client_cert_allowed_hostname),
        rules,
    };
    security.check("trusted-ca-file", "client-cert-auth")
}

fn of_peers(settings: &Settings, rules: TlsRestrictions) -> Result<ConnectionTls, ConfigError> {
    let made = settings.peer_auto_tls.unwrap_or(false).then(|| validity(settings));
    let pair =
        pair(("peer-cert-file", &settings.peer_cert_file), ("peer-key-file", &settings.peer_key_file))?;
    let security = ConnectionTls {
        certificate: ServedCertificate::of(pair, made),
        outgoing_certificate: self::pair(
            ("peer-client-cert-file", &settings.peer_client_cert_file),
            ("peer-client-key-file", &settings.peer_client_key_file),
        )?,
        authorities: path(&settings.peer_trusted_ca_file)?,
        client_cert_auth: settings.peer_client_cert_auth.unwrap_or(false),
        revoked: path(&settings.peer_crl_file)?,
        common_names: split_list(&settings.peer_cert_allowed_cn),
        hosts: split_list(&settings.peer_cert_allowed_hostname),
        rules,
    };
    security.check("peer-trusted-ca-file", "peer-client-cert-auth")
}

impl ConnectionTls {
    /// Checks that there are certificate authorities if other settings need them to verify certificates.
    fn check(self, authorities: &'static str, asks: &str) -> Result<Self, ConfigError> {
        let judges = self.client_cert_auth
            || self.revoked.is_some()
            || !self.common_names.is_empty()
            || !self.hosts.is_empty();
        if judges && self.authorities.is_none() {
            let what = format!("is missing: --{asks}, and what limits certificates, cannot do without it");
            return Err(ConfigError::bad(authorities, what));
        }
        Ok(self)
    }

    /// Returns the client settings for connections that this member opens.
    pub fn outgoing(&self) -> oarlock_tls::Tls {
        let tls = oarlock_tls::Tls::new().rules(self.rules.provider.clone(), self.rules.versions.clone());
        let tls = match &self.authorities {
            Some(file) => tls.authorities(file),
            None => tls,
        };
        let tls = match &self.revoked {
            Some(file) => tls.revocations(file),
            None => tls,
        };
        match (&self.outgoing_certificate, &self.certificate) {
            (Some(pair), _) | (None, ServedCertificate::Files(pair)) => {
                tls.certificate(&pair.certificate, &pair.key)
            }
            (None, _) => tls,
        }
    }
}

impl ServedCertificate {
    /// Chooses the certificate. Files have priority over `--auto-tls`, as in etcd.
    fn of(pair: Option<CertificatePair>, made: Option<u32>) -> Self {
        match (pair, made) {
            (Some(pair), _) => Self::Files(pair),
            (None, Some(years)) => Self::SelfSigned(years),
            (None, None) => Self::Nothing,
        }
    }
}

fn validity(settings: &Settings) -> u32 {
    settings.self_signed_cert_validity.unwrap_or(1).clamp(1, 100)
}

fn path(text: &Option<String>) -> Result<Option<PathBuf>, ConfigError> {
    text.as_deref().filter(|text| !text.is_empty()).map(expand_home).transpose()
}

fn pair(
    (certificate_flag, certificate): (&'static str, &Option<String>),
    (key_flag, key): (&'static str, &Option<String>),
) -> Result<Option<CertificatePair>, ConfigError> {
    match (path(certificate)?, path(key)?) {
        (Some(certificate), Some(key)) => Ok(Some(CertificatePair { certificate, key })),
        (None, None) => Ok(None),
        (Some(_), None) => {
            Err(ConfigError::bad(key_flag, format!("is missing, beside --{certificate_flag}")))
        }
        (None, Some(_)) => {
            Err(ConfigError::bad(certificate_flag, format!("is missing, beside --{key_flag}")))
        }
    }
}

impl TlsRestrictions {
    fn from_settings(settings: &Settings, remarks: &mut Vec<String>) -> Result<Self, ConfigError> {
        let number = |flag: &'static str, text: &Option<String>, usual: u8| match text.as_deref() {
            None | Some("") => Ok(usual),
            Some("TLS1.2") => Ok(2),
            Some("TLS1.3") => Ok(3),
            Some(other) => Err(ConfigError::bad(flag, format!("is {other:?}; write TLS1.2 or TLS1.3"))),
        };
        let oldest = number("tls-min-version", &settings.tls_min_version, 2)?;
        let newest = number("tls-max-version", &settings.tls_max_version, 3)?;
        if oldest > newest {
            return Err(ConfigError::bad("tls-min-version", "is above --tls-max-version".into()));
        }
        let all = [(3, &TLS13), (2, &TLS12)];
        let versions = all.into_iter().filter(|(number, _)| (oldest..=newest).contains(number));
        let versions = versions.map(|(_, version)| version).collect();
        let mut provider = (*oarlock_tls::provider()).clone();
        let wanted = split_list(&settings.cipher_suites);
        if !wanted.is_empty() {
            provider.cipher_suites = suites(&provider.cipher_suites, &wanted, remarks)?;
        }
        Ok(Self { versions, provider: Arc::new(provider) })
    }
}

/// Returns the wanted cipher suites. Those of TLS 1.3 are always included, as in Go.
fn suites(
    all: &[SupportedCipherSuite],
    wanted: &[String],
    remarks: &mut Vec<String>,
) -> Result<Vec<SupportedCipherSuite>, ConfigError> {
    let name = |suite: &SupportedCipherSuite| suite.suite().as_str().unwrap_or_default();
    // Go has two names for some suites, and names of its own for those of TLS 1.3.
    let is = |suite: &SupportedCipherSuite, wanted: &str| {
        name(suite) == wanted
            || name(suite).strip_suffix("_SHA256") == Some(wanted)
            || name(suite).strip_prefix("TLS13_") == wanted.strip_prefix("TLS_")
    };
    if let Some(odd) = wanted.iter().find(|wanted| !wanted.starts_with("TLS_")) {
        let what = format!("has {odd:?}; write names such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256");
        return Err(ConfigError::bad("cipher-suites", what));
    }
    let missing = wanted.iter().filter(|wanted| !all.iter().any(|suite| is(suite, wanted)));
    let missing: Vec<&str> = missing.map(String::as_str).collect();
    if missing.len() == wanted.len() {
        return Err(ConfigError::bad(
            "cipher-suites",
            format!("has none that is safe: {}", missing.join(", ")),
        ));
    }
    if !missing.is_empty() {
        remarks.push(format!("--cipher-suites: not offered, as they are old: {}", missing.join(", ")));
    }
    let is_wanted = |suite: &&SupportedCipherSuite| {
        suite.tls13().is_some() || wanted.iter().any(|wanted| is(suite, wanted))
    };
    Ok(all.iter().filter(is_wanted).copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(change: impl FnOnce(&mut Settings)) -> Result<(TlsSettings, Vec<String>), String> {
        let (mut settings, mut remarks) = (Settings::default(), Vec::new());
        change(&mut settings);
        let addresses =
            Addresses::from_settings(&settings, "n1", &mut remarks).map_err(|error| error.to_string())?;
        let tls = TlsSettings::from_settings(&settings, &addresses, &mut remarks)
            .map_err(|error| error.to_string())?;
        Ok((tls, remarks))
    }

    fn text(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    #[test]
    fn what_belongs_together_is_asked_for() {
        for (change, why) in [
            ((|it| it.cert_file = text("/a")) as fn(&mut Settings), "--key-file is missing"),
            (|it| it.peer_key_file = text("/a"), "--peer-cert-file is missing"),
            (|it| it.listen_client_urls = text("https://localhost:2379"), "needs --cert-file"),
            (|it| it.listen_peer_urls = text("https://localhost:2380"), "needs --peer-cert-file"),
            (|it| it.peer_tls = text("allow"), "needs --peer-cert-file"),
            (|it| it.peer_tls = text("maybe"), "require or allow"),
            (|it| it.client_cert_auth = Some(true), "--trusted-ca-file is missing"),
            (|it| it.peer_cert_allowed_cn = text("n1"), "--peer-trusted-ca-file is missing"),
            (|it| it.tls_min_version = text("TLS1.0"), "TLS1.2 or TLS1.3"),
            (|it| it.cipher_suites = text("AES"), "write names such as"),
            (|it| it.cipher_suites = text("TLS_RSA_WITH_RC4_128_SHA"), "none that is safe"),
        ] {
            let error = read(change).err().unwrap_or_default();
            assert!(error.contains(why), "{why}: {error:?}");
        }
    }

    #[test]
    fn others_are_told_where_tls_is_spoken() {
        let told = |advertised: &str, kind: &str| {
            let (_, remarks) = read(|it| {
                (it.peer_cert_file, it.peer_key_file) = (text("/a"), text("/b"));
                (it.peer_trusted_ca_file, it.peer_tls) = (text("/c"), text(kind));
                it.initial_advertise_peer_urls = text(advertised);
            })
            .expect("good");
            remarks.iter().any(|remark| remark.contains("--initial-advertise-peer-urls"))
        };
        assert!(told("http://a:2380", "require") && !told("https://a:2380", "require"));
        assert!(!told("http://a:2380", "allow"), "it speaks both");
    }

    #[test]
    fn suites_have_the_names_that_go_gives_them() {
        let (tls, remarks) = read(|it| {
            it.cipher_suites = text(
                "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305, \
                 TLS_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
            );
        })
        .expect("good");
        let offered = &tls.client.rules.provider.cipher_suites;
        assert_eq!(offered.iter().filter(|suite| suite.tls13().is_none()).count(), 2, "{offered:?}");
        assert_eq!(offered.iter().filter(|suite| suite.tls13().is_some()).count(), 3, "{offered:?}");
        assert!(remarks.len() == 1 && remarks[0].ends_with(": TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"));
    }

    #[test]
    fn clear_text_is_spoken_of_where_others_can_listen() {
        let open = |urls: &str, peers: &str| {
            let (listen_client_urls, listen_peer_urls) = (text(urls), text(peers));
            let settings = Settings { listen_client_urls, listen_peer_urls, ..Settings::default() };
            let addresses = Addresses::from_settings(&settings, "n1", &mut Vec::new()).expect("good");
            TlsSettings::default().clear_text_warning(&addresses).unwrap_or_default()
        };
        assert_eq!(open("http://localhost:2379,http://[::1]:2379", "http://127.0.0.1:2380"), "");
        assert!(open("http://0.0.0.0:2379", "http://127.0.0.1:2380").starts_with("clients are"));
        assert!(open("https://0.0.0.0:2379", "http://10.0.0.7:2380").starts_with("other members are"));
    }
}
