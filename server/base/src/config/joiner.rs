//! Credentials with which a new member asks to be added to a cluster.

use super::setting_sources::expand_home;
use super::{ConfigError, Settings};
use std::fmt;
use std::path::{Path, PathBuf};

/// A secret setting. Its `Debug` output hides it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Hidden(pub String);

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

impl From<String> for Hidden {
    fn from(text: String) -> Self {
        Self(text)
    }
}

/// Names of secret settings. Their values are never shown, and taken literally: not trimmed or unquoted.
pub(super) const SECRETS: [&str; 4] = ["user", "password", "auth-jwt-token", "join-token"];

/// Credentials with which a new member asks to be added to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Joiner {
    /// User name and password.
    User {
        /// Name of the user.
        name: String,
        /// Password of the user.
        password: SecretSource,
    },
    /// JSON web token.
    Token(SecretSource),
}

/// A secret, or the file that contains it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    /// The secret itself.
    Text(Hidden),
    /// File with the secret. A line break at its end is ignored.
    File(PathBuf),
}

impl SecretSource {
    pub(super) fn of(text: Option<&Hidden>, file: Option<&String>) -> Result<Option<Self>, ConfigError> {
        if let Some(text) = text.filter(|text| !text.0.is_empty()) {
            return Ok(Some(Self::Text(text.clone())));
        }
        let file = file.filter(|file| !file.is_empty());
        file.map(|file| expand_home(file).map(Self::File)).transpose()
    }

    /// Returns the secret, reading its file if there is one.
    ///
    /// # Errors
    /// Fails if the file is empty or cannot be read.
    pub fn read(&self) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(text.0.clone()),
            Self::File(path) => read(path).map_err(|why| format!("{}: {why}", path.display())),
        }
    }
}

fn read(path: &Path) -> Result<String, String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if text.is_empty() { Err("the file is empty".into()) } else { Ok(text.to_owned()) }
}

impl Joiner {
    pub(super) fn from_settings(settings: &Settings) -> Result<Option<Self>, ConfigError> {
        let token = SecretSource::of(settings.auth_jwt_token.as_ref(), settings.token_file.as_ref())?;
        if let Some(token) = token {
            return Ok(Some(Self::Token(token)));
        }
        let password = SecretSource::of(settings.password.as_ref(), settings.password_file.as_ref())?;
        let user = settings.user.as_ref().map(|user| user.0.as_str()).filter(|user| !user.is_empty());
        let Some(user) = user else { return Ok(None) };
        // As with etcdctl, a colon is part of the name if the password is given separately.
        let (name, password) = match (password, user.split_once(':')) {
            (Some(password), _) => (user, password),
            (None, Some((name, password))) => (name, SecretSource::Text(Hidden(password.to_owned()))),
            (None, None) => {
                let what = "has no password; write NAME:PASSWORD, or add --password-file";
                return Err(ConfigError::bad("user", what.into()));
            }
        };
        Ok(Some(Self::User { name: name.to_owned(), password }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::config::file;
    use crate::config::setting_sources::{GivenSetting, SettingNames, SettingSource};

    fn of(text: &str) -> Result<Option<Joiner>, ConfigError> {
        let given =
            |(name, value)| GivenSetting { name, value, source: SettingSource::File(PathBuf::new(), None) };
        let given = file::toml(text).expect("TOML").into_iter().map(given).collect();
        Joiner::from_settings(&SettingNames::new().read(given)?.settings)
    }

    #[test]
    fn who_joins_is_read_and_never_shown() {
        let text = |text: &str| SecretSource::Text(Hidden(text.into()));
        let user = |name: &str, password| Some(Joiner::User { name: name.into(), password });
        for (file, expected) in [
            ("", None),
            ("user = ''", None),
            ("user = 'root:hunter2'", user("root", text("hunter2"))),
            ("user = 'a:b'\npassword = 'hunter2'", user("a:b", text("hunter2"))),
            ("user = 'root'\npassword = 123", user("root", text("123"))),
            ("user = 'root'\npassword-file = '/f'", user("root", SecretSource::File("/f".into()))),
            ("user = 'root:x'\ntoken-file = '/f'", Some(Joiner::Token(SecretSource::File("/f".into())))),
        ] {
            let found = of(file).expect(file);
            assert!(!format!("{found:?}").contains("hunter2"));
            assert_eq!(found, expected, "{file}");
        }
        assert!(of("user = 'root'").expect_err("no password").to_string().contains("--password-file"));
    }
}
