//! Keys that sign and check JSON web tokens, from the operator's files.

use oarlock_base::config::JwtOptions;
use oarlock_base::tls::keys::{KeyType, SUPPORTED_KEYS, to_pkcs8};
use oarlock_base::tls::{TlsError, files};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, RsaEncoding, RsaKeyPair,
    UnparsedPublicKey, VerificationAlgorithm,
};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Minimum length of a secret for HMAC algorithms such as HS256. Anybody who guesses the secret can make valid tokens.
const SECRET_BYTES_MIN: usize = 32;

/// Error for a key that cannot be used.
#[derive(Debug, Error)]
pub enum KeyError {
    /// File that cannot be read.
    #[error("--auth-token: cannot read the key {path}: {source}")]
    File {
        /// Path of the file.
        path: PathBuf,
        /// Error of the system.
        source: std::io::Error,
    },
    /// File without a key that fits the algorithm.
    #[error("--auth-token: the key {path} cannot be used for {method}: {what}")]
    Unusable {
        /// Path of the file.
        path: PathBuf,
        /// Name of the algorithm.
        method: String,
        /// Reason, and what is needed.
        what: String,
    },
    /// File without a key in a supported format.
    #[error("--auth-token: {0}")]
    Format(#[from] TlsError),
    /// Algorithm that is unknown, or has no key.
    #[error("--auth-token: {what}")]
    Setting {
        /// Reason.
        what: String,
    },
    /// Public key that does not belong to the private key.
    #[error("--auth-token: pub-key is not the public key of priv-key")]
    Mismatch,
}

/// Key that checks tokens, and also signs them if it is private.
pub struct JwtKey {
    signing: Option<Signing>,
    checking: Checking,
}

enum Signing {
    Hmac(hmac::Key),
    Rsa(Box<RsaKeyPair>, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed(Ed25519KeyPair),
}

enum Checking {
    Hmac(hmac::Key),
    Public(UnparsedPublicKey<Vec<u8>>),
}

/// Algorithm that signs tokens.
#[derive(Clone, Copy)]
enum Method {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding, &'static dyn VerificationAlgorithm),
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static dyn VerificationAlgorithm),
    Ed,
}

impl Method {
    fn named(name: &str) -> Result<Self, KeyError> {
        use signature as s;
        Ok(match name {
            "HS256" => Self::Hmac(hmac::HMAC_SHA256),
            "HS384" => Self::Hmac(hmac::HMAC_SHA384),
            "HS512" => Self::Hmac(hmac::HMAC_SHA512),
            "RS256" => Self::Rsa(&s::RSA_PKCS1_SHA256, &s::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&s::RSA_PKCS1_SHA384, &s::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&s::RSA_PKCS1_SHA512, &s::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&s::RSA_PSS_SHA256, &s::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&s::RSA_PSS_SHA384, &s::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&s::RSA_PSS_SHA512, &s::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Ecdsa(&s::ECDSA_P256_SHA256_FIXED_SIGNING, &s::ECDSA_P256_SHA256_FIXED),
            "ES384" => Self::Ecdsa(&s::ECDSA_P384_SHA384_FIXED_SIGNING, &s::ECDSA_P384_SHA384_FIXED),
            "EdDSA" => Self::Ed,
            other => {
                let known = "HS, RS, PS with 256, 384, 512, ES256, ES384 and EdDSA";
                let what = format!("sign-method is {other:?}; known are {known}");
                return Err(KeyError::Setting { what });
            }
        })
    }
}

impl JwtKey {
    /// Reads the keys from the files of `options`.
    pub(super) fn load(options: &JwtOptions) -> Result<Self, KeyError> {
        let method = Method::named(&options.method)?;
        let needs = |what: &str| KeyError::Setting { what: format!("{} needs {what}", options.method) };
        if let Method::Hmac(algorithm) = method {
            let path = options.private_key.as_deref().ok_or_else(|| needs("priv-key"))?;
            let key = hmac::Key::new(algorithm, &File { path, method: &options.method }.secret()?);
            return Ok(Self { signing: Some(Signing::Hmac(key.clone())), checking: Checking::Hmac(key) });
        }
        let signing = match &options.private_key {
            Some(path) => Some(File { path, method: &options.method }.private(method)?),
            None => None,
        };
        let given = match &options.public_key {
            Some(path) => Some(File { path, method: &options.method }.public()?),
            None => None,
        };
        let own = signing.as_ref().and_then(Signing::public);
        if let (Some(own), Some(given)) = (&own, &given)
            && own != given
        {
            return Err(KeyError::Mismatch);
        }
        let public = given.or(own).ok_or_else(|| needs("pub-key or priv-key"))?;
        let checking = Checking::Public(UnparsedPublicKey::new(method.verification(), public));
        Ok(Self { signing, checking })
    }

    /// Signs `bytes`. Returns `None` without a private key.
    pub(super) fn sign(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self.signing.as_ref()? {
            Signing::Hmac(key) => Some(hmac::sign(key, bytes).as_ref().to_vec()),
            Signing::Rsa(key, encoding) => {
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(*encoding, &random, bytes, &mut signature).ok()?;
                Some(signature)
            }
            Signing::Ecdsa(key) => Some(key.sign(&random, bytes).ok()?.as_ref().to_vec()),
            Signing::Ed(key) => Some(key.sign(bytes).as_ref().to_vec()),
        }
    }

    /// Returns true if the signature belongs to `bytes`.
    pub(super) fn verifies(&self, bytes: &[u8], signature: &[u8]) -> bool {
        match &self.checking {
            Checking::Hmac(key) => hmac::verify(key, bytes, signature).is_ok(),
            Checking::Public(key) => key.verify(bytes, signature).is_ok(),
        }
    }
}

impl Method {
    fn verification(self) -> &'static dyn VerificationAlgorithm {
        match self {
            Self::Rsa(_, algorithm) | Self::Ecdsa(_, algorithm) => algorithm,
            // This is never called for an HMAC, which has no public key.
            Self::Ed | Self::Hmac(_) => &signature::ED25519,
        }
    }
}

impl Signing {
    fn public(&self) -> Option<Vec<u8>> {
        match self {
            Self::Hmac(_) => None,
            Self::Rsa(key, _) => Some(key.public().as_ref().to_vec()),
            Self::Ecdsa(key) => Some(key.public_key().as_ref().to_vec()),
            Self::Ed(key) => Some(key.public_key().as_ref().to_vec()),
        }
    }
}

/// File with a key, and the algorithm that needs the key.
struct File<'a> {
    path: &'a Path,
    method: &'a str,
}

impl File<'_> {
    fn unusable(&self, what: impl Into<String>) -> KeyError {
        KeyError::Unusable { path: self.path.to_owned(), method: self.method.to_owned(), what: what.into() }
    }

    fn secret(&self) -> Result<Vec<u8>, KeyError> {
        let bytes = std::fs::read(self.path)
            .map_err(|source| KeyError::File { path: self.path.to_owned(), source })?;
        let length = bytes.trim_ascii_end().len();
        if length < SECRET_BYTES_MIN {
            return Err(self.unusable(format!(
                "it has {length} bytes, and {SECRET_BYTES_MIN} are needed at least; \
                 `openssl rand -hex 32` makes a good one. Give all members the same"
            )));
        }
        Ok(bytes)
    }

    /// Checks that the algorithm is one for this type of key.
    fn check_type(&self, key_type: KeyType) -> Result<(), KeyError> {
        let fitting: &[&str] = match key_type {
            _ if !key_type.can_verify() => &[],
            KeyType::Rsa(_) => &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
            KeyType::P256 => &["ES256"],
            KeyType::P384 => &["ES384"],
            KeyType::Ed25519 => &["EdDSA"],
            KeyType::Other(_) => &[],
        };
        match fitting.first() {
            _ if fitting.contains(&self.method) => Ok(()),
            Some(method) => Err(self.unusable(format!("it is {key_type}; write sign-method={method}"))),
            None => Err(self.unusable(format!("it is {key_type}; {SUPPORTED_KEYS}"))),
        }
    }

    fn private(&self, method: Method) -> Result<Signing, KeyError> {
        let key = files::key(self.path)?;
        let (key_type, der) =
            KeyType::of_private(&key).zip(to_pkcs8(&key)).ok_or_else(|| self.unusable("it is damaged"))?;
        self.check_type(key_type)?;
        let signing = match method {
            Method::Hmac(_) => return Err(self.unusable("it is no secret")),
            Method::Rsa(encoding, _) => {
                RsaKeyPair::from_pkcs8(&der).map(|key| Signing::Rsa(Box::new(key), encoding))
            }
            Method::Ecdsa(algorithm, _) => {
                EcdsaKeyPair::from_pkcs8(algorithm, &der, &SystemRandom::new()).map(Signing::Ecdsa)
            }
            Method::Ed => Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der).map(Signing::Ed),
        };
        signing.map_err(|error| self.unusable(format!("it is {key_type}, but not valid ({error})")))
    }

    /// Returns the public key in the file, without the envelope that names its algorithm.
    fn public(&self) -> Result<Vec<u8>, KeyError> {
        let key = files::public_key(self.path)?;
        self.check_type(key.key_type)?;
        Ok(key.bytes)
    }
}
