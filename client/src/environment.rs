//! Connection settings from the environment and from the settings file, which the command line and the other clients
//! read, too.

use crate::client::{Client, ClientBuilder};
use crate::credentials::Credentials;
use crate::error::{Error, Result};
use crate::settings_file::{
    ClientSettingsFile, ClusterSettings, DEFAULT_ENDPOINT, as_listed, split_endpoints,
};
use oarlock_tls::Tls;
use std::path::{Path, PathBuf};

/// Returns the value of a variable, unless it is missing or empty.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Client {
    /// Connects with default options, and with the settings in the environment. Empty variables count as missing.
    ///
    /// | variables | mean |
    /// | --- | --- |
    /// | `OARLOCK_ENDPOINTS` | addresses, separated by commas. Default: `127.0.0.1:2379` |
    /// | `OARLOCK_CACERT`, `OARLOCK_CERT`, `OARLOCK_CERT_KEY` | files for [TLS](crate::ClientBuilder::tls) |
    /// | `OARLOCK_USER`, `OARLOCK_PASSWORD`, `OARLOCK_PASSWORD_FILE` | a user, or `NAME:PASSWORD`, and its password |
    /// | `OARLOCK_AUTH_JWT_TOKEN`, `OARLOCK_TOKEN_FILE` | a token instead of a user |
    /// | `OARLOCK_LINEAGE` | the [pinned lineage](crate::ClientBuilder::lineage) |
    /// | `OARLOCK_CONFIG`, `OARLOCK_CONTEXT` | a settings file of the command line, and the cluster in it |
    ///
    /// Variables win over the file. The file's TLS settings, login and lineage count only for the file's endpoints.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the settings do not fit together; otherwise the same as for [`Client::connect`].
    pub async fn from_env() -> Result<Self> {
        let (builder, endpoints) = Self::builder().settings_from_env()?;
        builder.connect(endpoints).await
    }
}

impl ClientBuilder {
    /// Adds the settings that [`Client::from_env`] reads, and returns their endpoints. Options that are set already win.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the settings do not fit together.
    pub fn settings_from_env(self) -> Result<(Self, Vec<String>)> {
        self.with_settings(None, &variable)
    }

    /// Adds the TLS settings, login and lineage of a settings file, such as the one that `oarlock plan` hands out, and
    /// returns its endpoints. Options that are set already win, and then the variables of [`Client::from_env`].
    ///
    /// ```no_run
    /// # async fn example() -> oarlock_client::Result<()> {
    /// let (builder, endpoints) = oarlock_client::Client::builder().settings_file("/etc/app/user-app.toml")?;
    /// let client = builder.connect(endpoints).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] if the file cannot be read, or the settings do not fit together.
    pub fn settings_file(self, path: impl AsRef<Path>) -> Result<(Self, Vec<String>)> {
        self.with_settings(Some(path.as_ref()), &variable)
    }

    fn with_settings(mut self, path: Option<&Path>, variable: Variables<'_>) -> Result<(Self, Vec<String>)> {
        let mut endpoints = split_endpoints(&variable("OARLOCK_ENDPOINTS").unwrap_or_default());
        let file = match (path, variable("OARLOCK_CONFIG")) {
            (Some(path), _) => cluster_in(path, &endpoints, variable)?,
            (None, Some(path)) => match cluster_in(path.as_ref(), &endpoints, variable) {
                // The file may be meant only for the command line.
                Err(error) if !endpoints.is_empty() => {
                    log::warn!("the settings file in OARLOCK_CONFIG is not used: {error}");
                    ClusterSettings::default()
                }
                cluster => cluster?,
            },
            (None, None) => ClusterSettings::default(),
        };
        if endpoints.is_empty() {
            endpoints = if file.endpoints.is_empty() {
                vec![DEFAULT_ENDPOINT.to_owned()]
            } else {
                file.endpoints.clone()
            };
        }
        // The file's password must not lose the file's TLS.
        let endpoints =
            as_listed(&endpoints, &file).filter(|_| !file.endpoints.is_empty()).unwrap_or(endpoints);

        if self.connect.tls.is_none()
            && let Some(tls) = tls(&file, variable)?
        {
            self = self.tls(tls);
        }
        if self.credentials.is_none() {
            self.credentials = credentials(&file, variable)?;
        }
        self.connect.lineage = self.connect.lineage.or_else(|| variable("OARLOCK_LINEAGE")).or(file.lineage);
        Ok((self, endpoints))
    }
}

/// Returns the settings of the cluster that is meant. They are empty if `endpoints` belong to none in the file.
fn cluster_in(path: &Path, endpoints: &[String], variable: Variables<'_>) -> Result<ClusterSettings> {
    let file = ClientSettingsFile::load(path)?;
    let mistake = |cause: String| invalid(&format!("{}: {cause}", file.path.display()));
    let chosen = match variable("OARLOCK_CONTEXT").or_else(|| file.default_context.clone()) {
        Some(name) => Some(file.context(&name).map_err(mistake)?),
        None if file.contexts.is_empty() || file.unnamed != ClusterSettings::default() => Some(&file.unnamed),
        None if endpoints.is_empty() => {
            let names = file.context_names();
            return Err(mistake(format!(
                "no context is the default; set OARLOCK_CONTEXT to one of: {names}"
            )));
        }
        None => None,
    };

    let fits = |cluster: &&ClusterSettings| as_listed(endpoints, cluster).is_some();
    let fitting: Vec<_> = file.contexts.values().filter(fits).collect();
    let only_fitting = if let [only] = fitting[..] { Some(only) } else { None };
    Ok(chosen.filter(fits).or(only_fitting).cloned().unwrap_or_default())
}

fn tls(file: &ClusterSettings, variable: Variables<'_>) -> Result<Option<Tls>> {
    let path = |name| variable(name).map(PathBuf::from);
    let trusting = match (path("OARLOCK_CACERT"), &file.cacert) {
        (Some(authorities), _) => Some(Tls::new().authorities(authorities)),
        (None, _) if file.insecure_skip_tls_verify => Some(Tls::new().without_verification()),
        (None, authorities) => authorities.as_ref().map(|authorities| Tls::new().authorities(authorities)),
    };

    // A certificate and its key come from the same source.
    let own = match (path("OARLOCK_CERT"), path("OARLOCK_CERT_KEY")) {
        (None, None) => file.cert.clone().zip(file.cert_key.clone()),
        (Some(certificate), Some(key)) => Some((certificate, key)),
        _ => return Err(invalid("a client certificate needs both OARLOCK_CERT and OARLOCK_CERT_KEY")),
    };
    Ok(match own {
        Some((certificate, key)) => Some(trusting.unwrap_or_default().certificate(certificate, key)),
        None => trusting,
    })
}

/// Reads the login. An incomplete one is an error, because the client would act as the user of its certificate.
fn credentials(file: &ClusterSettings, variable: Variables<'_>) -> Result<Option<Credentials>> {
    let path = |name| variable(name).map(PathBuf::from);
    let mut login = ClusterSettings {
        user: variable("OARLOCK_USER"),
        password: variable("OARLOCK_PASSWORD"),
        password_file: path("OARLOCK_PASSWORD_FILE"),
        auth_jwt_token: variable("OARLOCK_AUTH_JWT_TOKEN"),
        token_file: path("OARLOCK_TOKEN_FILE"),
        ..ClusterSettings::default()
    };
    if login.user.is_none() && login.auth_jwt_token.is_none() && login.token_file.is_none() {
        // A password alone belongs to the user in the file.
        let has_password = login.password.is_some() || login.password_file.is_some();
        login =
            if has_password { ClusterSettings { user: file.user.clone(), ..login } } else { file.clone() };
    }

    let mut logins = Vec::new();
    if let Some(user) = login.user {
        if let Some((name, password)) = user.split_once(':') {
            logins.push(Credentials::password(name, password));
        } else {
            logins.extend(login.password.map(|text| Credentials::password(&user, text)));
            logins.extend(login.password_file.map(|file| Credentials::password_file(&user, file)));
        }
        if logins.is_empty() {
            return Err(invalid("OARLOCK_USER needs OARLOCK_PASSWORD or OARLOCK_PASSWORD_FILE"));
        }
    }
    logins.extend(login.auth_jwt_token.map(Credentials::token));
    logins.extend(login.token_file.map(Credentials::token_file));
    if logins.len() > 1 {
        return Err(invalid("the environment has several passwords or tokens for Oarlock; set only one"));
    }
    Ok(logins.pop())
}

fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
    Some(value.to_string_lossy().into_owned())
}

fn invalid(message: &str) -> Error {
    Error::Invalid { message: message.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\u{feff}context = 'prod'\r\n\
        [contexts.prod]\r\nendpoints = ['https://p1:1', 'https://p2:1']\r\nuser = 'admin:secret'\r\nlineage = 'L'\r\n\
        [contexts.test]\r\nendpoints = 't1:1'\r\nuser = 'tester'\r\n";

    fn described(variables: &str) -> String {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, FILE).expect("written");
        let variables = variables.replace("FILE", file.path().to_str().expect("a text"));
        let variable = |name: &str| {
            let mut pairs = variables.split_whitespace().filter_map(|pair| pair.split_once('='));
            pairs
                .find(|(known, _)| name.strip_prefix("OARLOCK_") == Some(known))
                .map(|(_, value)| value.to_owned())
        };
        match Client::builder().with_settings(None, &variable) {
            Ok((builder, endpoints)) => {
                let login = builder.credentials.map(|login| format!("{login:?}")).unwrap_or_default();
                let user = login.split('"').nth(1).unwrap_or("nobody");
                format!(
                    "{} {user} {}",
                    endpoints.join(","),
                    builder.connect.lineage.as_deref().unwrap_or("-")
                )
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn the_files_login_and_lineage_count_only_for_its_endpoints() {
        for (variables, expected) in [
            ("", "127.0.0.1:2379 nobody -"),
            ("CONFIG=FILE", "https://p1:1,https://p2:1 admin L"),
            ("CONFIG=FILE ENDPOINTS=p2:1", "https://p2:1 admin L"),
            ("CONFIG=FILE ENDPOINTS=http://p2:1", "http://p2:1 nobody -"),
            ("CONFIG=FILE ENDPOINTS=other:1", "other:1 nobody -"),
            ("CONFIG=FILE USER=app:x LINEAGE=M", "https://p1:1,https://p2:1 app M"),
            ("CONFIG=FILE CONTEXT=test PASSWORD=x", "t1:1 tester -"),
            ("CONFIG=FILE ENDPOINTS=t1:1 PASSWORD=x", "t1:1 tester -"),
            ("CONFIG=/no/such.toml ENDPOINTS=other:1", "other:1 nobody -"),
        ] {
            assert_eq!(described(variables), expected, "{variables}");
        }
        assert!(described("CONFIG=/no/such.toml").starts_with("cannot read /no/such.toml"));
        assert!(described("CONFIG=FILE CONTEXT=prd").ends_with("choose one of: prod, test"));
    }
}
