//! The identities that a connection proves, for ZooKeeper's access lists. They never change its Oarlock user.

use crate::sasl;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use oarlock_base::config::ZooKeeperSettings;
use oarlock_types::tree::acl::{self, Identities};
use oarlock_types::tree::jute::{put_bytes, put_length};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::net::IpAddr;

/// Limit on the bytes of a connection's identities. Each of its writes carries them into the log.
const IDENTITY_BYTES_MAX: usize = 16 << 10;

/// Error for a login that has failed, with its scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LoginFailed(pub(crate) &'static str);

/// The logins of one connection.
#[derive(Debug)]
pub(crate) struct ConnectionLogins {
    pub(crate) identities: Identities,
    nonce: [u8; 16],
    /// The client has got a challenge, and its next token is the response.
    is_challenged: bool,
}

impl ConnectionLogins {
    /// Begins with the client's address, and with the subject of its certificate.
    pub(crate) fn new(address: IpAddr, subject: Option<&str>, nonce: [u8; 16]) -> Self {
        let mut identities = Identities::default();
        identities.add("ip", address.to_canonical().to_string().as_bytes());
        if let Some(subject) = subject {
            identities.add("x509", subject.as_bytes());
        }
        Self { identities, nonce, is_challenged: false }
    }

    /// Processes an `auth` request. Every password is accepted, and gives an identity of its own.
    pub(crate) fn auth(
        &mut self,
        scheme: &[u8],
        credentials: &[u8],
        settings: &ZooKeeperSettings,
    ) -> Result<(), LoginFailed> {
        match scheme {
            b"digest" => {
                let user = credentials.split(|byte| *byte == b':').next().unwrap_or_default();
                let hash = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, credentials));
                let id = format!("{}:{hash}", String::from_utf8_lossy(user));
                if settings.super_digest.as_ref() == Some(&id) {
                    self.identities.add(acl::SUPER, b"");
                }
                self.add("digest", &id)
            }
            // The connection itself has proved these.
            b"ip" | b"x509" if self.identities.iter().any(|(known, _)| known == scheme) => Ok(()),
            b"x509" => Err(LoginFailed("x509")),
            _ => Err(LoginFailed("unknown")),
        }
    }

    /// Processes a token of SASL, and returns the server's. Without configured users that is null, and clients go on
    /// without a login.
    pub(crate) fn sasl(
        &mut self,
        token: &[u8],
        settings: &ZooKeeperSettings,
    ) -> Result<Option<Bytes>, LoginFailed> {
        if settings.sasl_users.is_empty() {
            return Ok(None);
        }
        let nonce = sasl::hex(&self.nonce);
        self.is_challenged = !self.is_challenged;
        if self.is_challenged {
            return Ok(Some(sasl::challenge(&nonce).into()));
        }
        let (user, last_message) =
            sasl::verify(token, &nonce, &settings.sasl_users).ok_or(LoginFailed("sasl"))?;
        self.add("sasl", &user)?;
        Ok(Some(last_message.into()))
    }

    fn add(&mut self, scheme: &'static str, id: &str) -> Result<(), LoginFailed> {
        self.identities.add(scheme, id.as_bytes());
        if self.identities.encoded().len() > IDENTITY_BYTES_MAX { Err(LoginFailed(scheme)) } else { Ok(()) }
    }

    /// Writes the body of the reply to `whoAmI`: schemes and names, without hashes.
    pub(crate) fn put_names(&self, out: &mut BytesMut) {
        put_length(out, self.identities.iter().count());
        for (scheme, id) in self.identities.iter() {
            let end = if scheme == "digest" { id.iter().position(|byte| *byte == b':') } else { None };
            put_bytes(out, &scheme);
            put_bytes(out, &id[..end.unwrap_or(id.len())]);
        }
    }
}
