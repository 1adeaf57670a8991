//! TLS settings of health checks.

use crate::error::{Error, Result};
use oarlock_tls::Tls;
use std::path::PathBuf;

/// TLS settings of one check. By default, a check trusts the CAs that the operating system trusts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CheckTls {
    pub(super) authorities: Option<PathBuf>,
    /// Client certificate and its key.
    pub(super) certificate: Option<(PathBuf, PathBuf)>,
    pub(super) server_name: Option<String>,
    pub(super) is_unverified: bool,
}

impl CheckTls {
    /// Rejects settings that contradict each other, or that a check of this URL would never use.
    pub(super) fn validate(&self, url: Option<&str>) -> Result<()> {
        let is_secure = url.is_some_and(|url| scheme(url) == Some("https"));
        let message = if *self != Self::default() && !is_secure {
            let target = url.map_or_else(|| "this kind of check".to_owned(), |url| format!("{url:?}"));
            format!(
                "{target} does not use TLS; authorities, certificates and server names are for https:// URLs"
            )
        } else if self.is_unverified && self.authorities.is_some() {
            "a check cannot both trust certain authorities and skip the verification of certificates"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(Error::Invalid { message })
    }

    /// Returns the settings for connections. Files are read for the first connection, and again when they have changed.
    pub(super) fn tls(&self) -> Tls {
        let mut tls = Tls::new();
        if let Some(file) = &self.authorities {
            tls = tls.authorities(file);
        }
        if let Some((certificate, key)) = &self.certificate {
            tls = tls.certificate(certificate, key);
        }
        if let Some(name) = &self.server_name {
            tls = tls.server_name(name);
        }
        if self.is_unverified { tls.without_verification() } else { tls }
    }
}

/// Returns the scheme of a URL in lower case, if the URL has a host.
pub(super) fn scheme(url: &str) -> Option<&'static str> {
    let url = url.parse::<http::Uri>().ok().filter(|url| url.host().is_some())?;
    ["http", "https"].into_iter().find(|scheme| url.scheme_str() == Some(scheme))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::check::{Check, probe::run_probe};
    use axum::routing::get;
    use oarlock_proto::registry::Health;
    use oarlock_tls::listener::{HttpListener, ServerCertificate};
    use std::path::Path;
    use tempfile::TempDir;
    use tokio::net::TcpListener;

    /// Creates a self-signed certificate for this host, and its key.
    fn make(directory: &TempDir, host: &str) -> (PathBuf, PathBuf) {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]).expect("made");
        let path = |end: &str| directory.path().join(format!("{host}.{end}"));
        let (certificate, key) = (path("crt"), path("key"));
        std::fs::write(&certificate, made.cert.pem()).expect("written");
        std::fs::write(&key, made.signing_key.serialize_pem()).expect("written");
        (certificate, key)
    }

    /// Serves `/healthz` and gRPC's health service over TLS, and returns the port. With `client_authorities`,
    /// only clients with a certificate are served.
    async fn serve((certificate, key): &(PathBuf, PathBuf), client_authorities: Option<&Path>) -> u16 {
        let mut shown = ServerCertificate::new(certificate, key);
        if let Some(file) = client_authorities {
            shown = shown.client_authorities(file);
        }
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let listener = HttpListener::new(socket, Some(shown)).expect("the files are good");
        let port = listener.address().port();
        let (_reporter, health) = tonic_health::server::health_reporter();
        let routes =
            tonic::service::Routes::new(health).into_axum_router().route("/healthz", get(|| async {}));
        tokio::spawn(async move { axum::serve(listener, routes).await });
        port
    }

    /// Returns why an instance is critical; empty if it passes.
    async fn failure_of(check: Check) -> String {
        check.validate().unwrap_or_else(|error| panic!("{check}: {error}"));
        let result = run_probe(&check.probe, &check.tls.tls(), oarlock_wait::PATIENCE).await;
        assert_eq!(result.health == Health::Passing, result.reason.is_empty(), "{result:?}");
        result.reason
    }

    #[tokio::test]
    async fn http_and_grpc_are_checked_over_tls() {
        let directory = tempfile::tempdir().expect("made");
        let (server, other) = (make(&directory, "localhost"), make(&directory, "other.example"));
        let port = serve(&server, None).await;
        let http = |host: &str| Check::http(format!("https://{host}:{port}/healthz"));
        let grpc = |host: &str| Check::grpc(format!("https://{host}:{port}"));
        for kind in [&http as &dyn Fn(&str) -> Check, &grpc] {
            assert_eq!(failure_of(kind("localhost").authorities(&server.0)).await, "");
            assert_eq!(
                failure_of(kind("127.0.0.1").authorities(&server.0).server_name("localhost")).await,
                ""
            );
            assert_eq!(failure_of(kind("127.0.0.1").without_verification()).await, "");
            let misnamed = failure_of(kind("127.0.0.1").authorities(&server.0)).await;
            assert!(misnamed.contains("its certificate is not for 127.0.0.1"), "{misnamed}");
            let distrusted = failure_of(kind("localhost").authorities(&other.0)).await;
            assert!(distrusted.contains("not trusted here"), "{distrusted}");
            let unreadable = failure_of(kind("localhost").authorities("/no/such.crt")).await;
            assert!(unreadable.contains("/no/such.crt"), "{unreadable}");
        }
    }

    #[tokio::test]
    async fn a_check_shows_its_certificate_to_instances_that_ask_for_one() {
        let directory = tempfile::tempdir().expect("made");
        let (server, client) = (make(&directory, "localhost"), make(&directory, "client.example"));
        let port = serve(&server, Some(&client.0)).await;
        for check in [
            Check::http(format!("https://localhost:{port}/healthz")),
            Check::grpc(format!("https://localhost:{port}")),
        ] {
            let check = check.authorities(&server.0);
            assert_eq!(failure_of(check.clone().certificate(&client.0, &client.1)).await, "");
            let refused = failure_of(check).await;
            assert!(refused.contains("asks for a certificate"), "{refused}");
        }
    }
}
