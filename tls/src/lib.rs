//! TLS for Oarlock's programs.
//!
//! | module | content |
//! | --- | --- |
//! | [`files`] | files with certificates, keys and revocation lists |
//! | [`keys`] | types of keys, and conversions between their formats |
//! | [`client`] | the certificates that a client trusts, and its own |
//! | `any_name` | verification of a server's certificate without its host name |
//! | [`reasons`] | explanations of failed connections |
//! | `facts` | owner, names and expiry of a certificate |
//! | `http` | connections of HTTP clients, with and without TLS |
//! | `refusal` | a refused client certificate as the error of an HTTP request |
//! | `listener` | ports that speak HTTP or HTTPS |

mod any_name;
pub mod client;
#[cfg(feature = "facts")]
pub mod facts;
pub mod files;
#[cfg(feature = "http")]
pub mod http;
pub mod keys;
#[cfg(feature = "listener")]
pub mod listener;
pub mod reasons;
#[cfg(feature = "http")]
mod refusal;

pub use client::Tls;

use rustls::crypto::CryptoProvider;
use std::sync::Arc;
use thiserror::Error;

/// Certificates or keys that cannot be used: a sentence that names the file.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{0}")]
pub struct TlsError(pub String);

/// Returns the cryptography library. It is named explicitly, because rustls cannot choose one if a program contains
/// two.
#[allow(deprecated, reason = "the other provider needs a compiler for C++ and has exchanges for later times")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
