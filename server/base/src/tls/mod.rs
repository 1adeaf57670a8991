//! TLS for incoming connections: this member's certificate, and the verification of other certificates.
//!
//! | item | purpose |
//! | --- | --- |
//! | `HandshakeSetup` | TLS configuration of a port, from the settings and their files |
//! | [`CertificateStore`] | the configuration in use; reloads changed files while the member runs |
//! | [`Certificate`] | a verified certificate of the other end |
//! | [`Authorities`] | finds the authority that signed this member's certificate |
//! | `ClientCertificates`, `TrustSummary` | the clients' certificates and the trusted CAs, for findings |
//! | `HandshakePace` | limits the time that handshakes take from other work |
//!
//! [`oarlock_tls::Tls`] secures outgoing connections.

pub mod authority;
pub mod certificate;
pub mod certificate_store;
pub mod client_certificates;
mod handshake_pace;
mod handshake_setup;
mod self_signed;
#[cfg(test)]
mod tests;
pub mod trust;

pub use authority::Authorities;
pub use certificate::Certificate;
pub use certificate_store::CertificateStore;
pub use oarlock_tls::{TlsError, files, keys};
