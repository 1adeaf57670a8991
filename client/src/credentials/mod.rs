//! Credentials of clients, for clusters with authentication.
//!
//! ```no_run
//! use oarlock_client::{Client, Credentials};
//!
//! # async fn example() -> oarlock_client::Result<()> {
//! let app = Credentials::password_file("app", "/run/secrets/oarlock");
//! let client = Client::builder().credentials(app).connect(["http://127.0.0.1:2379"]).await?;
//! client.put("/app/key", "value").await?;
//! # Ok(())
//! # }
//! ```
//!
//! The client exchanges a password for a token, and sends the token with every call. It gets a new one before the
//! token's lifetime ends. If a token is refused, the client logs in and repeats the call. While authentication is off,
//! credentials have no effect, so programs can have them before it is turned on. A client with credentials never acts
//! as the user of its client certificate.

mod login;

pub(crate) use login::{AuthenticatedCall, Login, LoginToken, unavailable};

use base64::Engine;
use std::fmt;
use std::path::{Path, PathBuf};
use tonic::metadata::AsciiMetadataValue;

/// Credentials of a client. `Debug` output and errors never contain their secrets.
#[derive(Clone)]
pub struct Credentials {
    source: CredentialSource,
}

#[derive(Clone)]
enum CredentialSource {
    Password { user: String, password: String },
    PasswordFile { user: String, path: PathBuf },
    Token(String),
    TokenFile(PathBuf),
}

impl Credentials {
    /// Uses a user name and a password.
    pub fn password(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { source: CredentialSource::Password { user: user.into(), password: password.into() } }
    }

    /// Uses a user name, and a file with the password. A line break at the end is ignored. The file is read at each
    /// login, so the password can be changed while the program runs.
    pub fn password_file(user: impl Into<String>, path: impl Into<PathBuf>) -> Self {
        Self { source: CredentialSource::PasswordFile { user: user.into(), path: path.into() } }
    }

    /// Uses a token from `Authenticate` of etcd's API, or a JSON Web Token that the cluster accepts. The token is not
    /// renewed when it expires.
    pub fn token(token: impl Into<String>) -> Self {
        Self { source: CredentialSource::Token(token.into()) }
    }

    /// Uses a file with a token. The file is read again when the cluster refuses the previous token.
    pub fn token_file(path: impl Into<PathBuf>) -> Self {
        Self { source: CredentialSource::TokenFile(path.into()) }
    }

    /// Returns name and password as in HTTP's basic authentication, or `None` for a token.
    fn password_header(&self) -> Result<Option<AsciiMetadataValue>, String> {
        let (user, password) = match &self.source {
            CredentialSource::Password { user, password } => (user, password.clone()),
            CredentialSource::PasswordFile { user, path } => (user, read_secret(path, "password")?),
            CredentialSource::Token(_) | CredentialSource::TokenFile(_) => return Ok(None),
        };
        // The first colon ends the name.
        let user = user.replace('%', "%25").replace(':', "%3A");
        let encoded = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
        let mut header: AsciiMetadataValue = format!("Basic {encoded}").parse().expect("base64 is ASCII");
        header.set_sensitive(true);
        Ok(Some(header))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            CredentialSource::Password { user, .. } => write!(f, "Credentials(password of {user:?})"),
            CredentialSource::PasswordFile { user, path } => {
                write!(f, "Credentials(password of {user:?} in {path:?})")
            }
            CredentialSource::Token(_) => write!(f, "Credentials(token)"),
            CredentialSource::TokenFile(path) => write!(f, "Credentials(token in {path:?})"),
        }
    }
}

/// Reads a file, and removes a byte order mark and trailing line breaks.
fn read_secret(path: &Path, what: &str) -> Result<String, String> {
    let bad = |why: &str| format!("the {what} in {}: {why}", path.display());
    let bytes = std::fs::read(path).map_err(|error| bad(&format!("the file cannot be read: {error}")))?;
    let text = String::from_utf8(bytes).map_err(|_| bad("it is no text in UTF-8"))?;
    let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if text.is_empty() { Err(bad("the file is empty")) } else { Ok(text.to_owned()) }
}

/// Creates the metadata value that carries a token.
fn token_header(token: &str) -> Result<AsciiMetadataValue, String> {
    let token = token.trim();
    let token = token.strip_prefix("Bearer ").unwrap_or(token);
    let bad = || "the token is empty, or has characters that no token has".to_owned();
    if token.is_empty() || token.contains(char::is_whitespace) {
        return Err(bad());
    }
    token.parse().map_err(|_| bad())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_shown() {
        for credentials in [Credentials::password("app", "hunter2"), Credentials::token("hunter2")] {
            let shown =
                format!("{:?} {:?}", credentials, crate::Client::builder().credentials(credentials.clone()));
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }

    #[test]
    fn files_may_end_with_a_line_break() {
        let directory = tempfile::tempdir().expect("made");
        let path = directory.path().join("secret");
        for (written, read_as) in [
            ("secret", Some("secret")),
            ("secret\n", Some("secret")),
            ("secret\r\n", Some("secret")),
            ("\u{feff}secret\n", Some("secret")),
            (" with spaces \n", Some(" with spaces ")),
            ("\n", None),
            ("", None),
        ] {
            std::fs::write(&path, written).expect("written");
            assert_eq!(read_secret(&path, "password").ok().as_deref(), read_as, "{written:?}");
        }
        let missing = read_secret(&directory.path().join("none"), "password").expect_err("it is not there");
        assert!(missing.contains("none"), "{missing}");
    }

    #[test]
    fn errors_about_invalid_tokens_do_not_show_them() {
        assert_eq!(token_header(" Bearer abc.def \n").expect("a token"), "abc.def");
        for bad in ["", "  ", "hunter2 hunter2", "hunter2\u{e9}\u{1}"] {
            let error = token_header(bad).expect_err(bad);
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
