//! The server's side of SASL's mechanism GSSAPI (RFC 4752), without integrity or privacy.
//!
//! | the client sends | the member answers |
//! | --- | --- |
//! | its ticket | its own proof, if the client wants one; otherwise as in the next row |
//! | nothing | the signed offer to go on without a security layer |
//! | its signed choice | nothing: the client is logged in |
//!
//! The member needs only its keytab, and never contacts the KDC.

mod gssapi;
pub(crate) mod names;
mod replays;

use crate::login::SaslStep;
use bytes::Bytes;
use gssapi::{AcceptedTicket, GssContext, GssCredential, KerberosFailure};
use names::PrincipalNames;
use oarlock_base::config::KerberosSettings;
use oarlock_node::core::request::Refusal;
use oarlock_node::shell::handle::Handle;
use std::ffi::CString;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// File in the data directory in which the library remembers recent tokens, also across a restart.
const REPLAY_CACHE: &str = "kerberos-replays";
/// First byte of every keytab.
const KEYTAB_TAG: u8 = 5;
/// Bit of an offer or a choice that stands for no security layer.
const NO_SECURITY_LAYER: u8 = 1;
/// Limit on the bytes of a token. Those of Active Directory have up to 64 KiB.
const TOKEN_BYTES_MAX: usize = 128 << 10;
/// Limit on the threads that check tokens. They share one replay cache.
const THREADS_MAX: usize = 2;

/// Checker of Kerberos logins.
pub struct KerberosAcceptor {
    keytab: CString,
    replay_cache: CString,
    /// The only principal whose tickets count. A keytab may also have those of other services.
    principal: String,
    names: PrincipalNames,
    threads: Arc<Semaphore>,
}

/// A login whose ticket is valid.
pub(crate) struct KerberosLogin {
    context: GssContext,
    name: String,
    has_offered: bool,
    /// Fingerprint of a login that could be [replayed at another member](replays), until that is ruled out.
    unchecked_fingerprint: Option<Vec<u8>>,
}

/// The result of a token, and the login if that needs another one.
type LoginProgress<Failure = KerberosFailure> = Result<(SaslStep, Option<KerberosLogin>), Failure>;

impl KerberosAcceptor {
    /// Loads the library, and checks the keytab and the rules. Writes no file.
    ///
    /// # Errors
    /// A message that begins with the flag of the wrong setting.
    pub fn new(settings: &KerberosSettings, data_dir: &Path) -> Result<Arc<Self>, String> {
        let unusable =
            |what: String| format!("--zookeeper-keytab {} cannot be used: {what}", settings.keytab.display());
        check_keytab_file(&settings.keytab).map_err(unusable)?;
        let keytab = gssapi::file_name("FILE", &settings.keytab).map_err(unusable)?;
        let replay_cache = gssapi::file_name("file2", &data_dir.join(REPLAY_CACHE)).map_err(unusable)?;
        let credential = GssCredential::acquire(&keytab, &replay_cache, settings.principal.as_deref());
        let principal = credential.and_then(|credential| credential.principal());
        let principal = principal.map_err(|failure| unusable(failure.into_message()))?;

        let own_realm = principal.rsplit('@').next().unwrap_or_default();
        let names = PrincipalNames::new(settings, settings.realm.as_deref().unwrap_or(own_realm))
            .map_err(|what| format!("--zookeeper-kerberos-rules cannot be used: {what}"))?;
        Ok(Arc::new(Self {
            keytab,
            replay_cache,
            principal,
            names,
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
        }))
    }

    /// The member's principal.
    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// Checks the next token of a client.
    ///
    /// # Errors
    /// Fails if this member cannot check the token now, or the cluster cannot tell whether the login is replayed.
    pub(crate) async fn step(
        self: Arc<Self>,
        handle: &Handle,
        login: Option<KerberosLogin>,
        token: Bytes,
    ) -> Result<LoginProgress<String>, Refusal> {
        let mut progress = match self.check_token(login, token).await {
            Ok(progress) => Ok(progress),
            Err(KerberosFailure::Token(cause)) => Err(cause),
            Err(KerberosFailure::Member(cause)) => {
                return Err(Refusal::Invalid {
                    what: format!("this member cannot check Kerberos tokens: {cause}"),
                });
            }
        };
        let Ok((_, Some(login))) = &mut progress else { return Ok(progress) };
        let Some(fingerprint) = login.unchecked_fingerprint.take() else { return Ok(progress) };
        let is_replayed = replays::is_replayed(handle, &fingerprint).await?;
        Ok(if is_replayed {
            Err("the token is a replay of a login at another member".to_owned())
        } else {
            progress
        })
    }

    /// Passes a token to the library. That takes another thread, because it reads and writes files.
    async fn check_token(self: Arc<Self>, login: Option<KerberosLogin>, token: Bytes) -> LoginProgress {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(KerberosFailure::Token(format!("the token has more than {TOKEN_BYTES_MAX} bytes")));
        }
        let permit = self.threads.clone().acquire_owned().await;
        let checked = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            match login {
                None => self.accept(&token),
                Some(login) if login.has_offered => login.finish(&token),
                Some(mut login) => Ok((login.offer()?, Some(login))),
            }
        });
        checked.await.unwrap_or_else(|_| Err(KerberosFailure::Member("it is stopping".to_owned())))
    }

    /// Opens the keytab for one principal, or for all. Each login does that, so a new keytab needs no restart.
    fn credential(&self, principal: Option<&str>) -> Result<GssCredential, KerberosFailure> {
        GssCredential::acquire(&self.keytab, &self.replay_cache, principal).map_err(|failure| {
            let keytab = self.keytab.to_string_lossy();
            KerberosFailure::Member(format!("the keytab {keytab} cannot be used: {}", failure.into_message()))
        })
    }

    /// Decrypts a ticket with any key of the member's principal.
    fn decrypt(&self, token: &[u8]) -> Result<AcceptedTicket, KerberosFailure> {
        let failure = match self.credential(Some(&self.principal))?.accept(token) {
            Err(failure @ KerberosFailure::Token(_)) => failure,
            accepted_or_own_fault => return accepted_or_own_fault,
        };

        // For a named principal, the library tries only the key with the ticket's version, which is often wrong in
        // keytabs for Active Directory. Without a name it tries all keys. That attempt comes second, because among
        // principals that share a key, it reports the first one.
        match self.credential(None)?.accept(token) {
            Ok(mut ticket) => {
                if ticket.context.target()? == self.principal {
                    return Ok(ticket);
                }
            }
            Err(own_fault @ KerberosFailure::Member(_)) => return Err(own_fault),
            Err(KerberosFailure::Token(_)) => {}
        }

        // If the keytab has vanished meanwhile, the library has reported a missing key.
        self.credential(Some(&self.principal))?;
        Err(failure)
    }

    /// Checks a ticket.
    fn accept(&self, token: &[u8]) -> LoginProgress {
        let AcceptedTicket { context, principal, reply } = self.decrypt(token)?;
        if principal.starts_with("WELLKNOWN/ANONYMOUS@") {
            return Err(KerberosFailure::Token("the ticket is anonymous".to_owned()));
        }
        let Some(name) = self.names.name_of(&principal) else {
            let cause = format!("the principal {principal:?} is neither user@REALM nor service/host@REALM");
            return Err(KerberosFailure::Token(cause));
        };

        let mut login = KerberosLogin { context, name, has_offered: false, unchecked_fingerprint: None };
        if !reply.is_empty() {
            return Ok((SaslStep::Challenge(reply.into()), Some(login)));
        }
        let offer = login.offer()?;
        login.unchecked_fingerprint = Some(login.context.fingerprint()?);
        Ok((offer, Some(login)))
    }
}

impl KerberosLogin {
    fn offer(&mut self) -> Result<SaslStep, KerberosFailure> {
        self.has_offered = true;
        Ok(SaslStep::Challenge(self.context.wrap(&[NO_SECURITY_LAYER, 0, 0, 0])?.into()))
    }

    /// Checks the client's choice. The name after it is ignored, so that no client can act as another.
    fn finish(mut self, token: &[u8]) -> LoginProgress {
        match self.context.unwrap(token)?[..] {
            [NO_SECURITY_LAYER, _, _, _, ..] => {
                Ok((SaslStep::Proved { name: self.name, last_token: None }, None))
            }
            _ => Err(KerberosFailure::Token(
                "the client wants a security layer; use qop=auth, and TLS".to_owned(),
            )),
        }
    }
}

/// Names the usual faults of a keytab, for which the library's messages mislead.
fn check_keytab_file(path: &Path) -> Result<(), String> {
    let mut first = [0];
    match File::open(path).and_then(|mut file| file.read(&mut first)) {
        Err(error) => Err(error.to_string()),
        Ok(0) => Err("it is empty".to_owned()),
        Ok(_) if first != [KEYTAB_TAG] => Err("it is not a keytab; if it is in base64, decode it".to_owned()),
        Ok(_) => Ok(()),
    }
}
