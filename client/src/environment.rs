//! Connection settings from the environment variables that the command line and the other clients read, too.

use crate::client::Client;
use crate::credentials::Credentials;
use crate::error::{Error, Result};
use oarlock_tls::Tls;

/// Address of the first member of `make cluster`, and of `oarlock dev`.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";

impl Client {
    /// Connects with default options, and with the settings in the environment. Empty variables count as missing.
    ///
    /// | variables | mean |
    /// | --- | --- |
    /// | `OARLOCK_ENDPOINTS` | addresses, separated by commas. Default: `127.0.0.1:2379` |
    /// | `OARLOCK_CACERT`, `OARLOCK_CERT`, `OARLOCK_CERT_KEY` | files for [TLS](crate::ClientBuilder::tls) |
    /// | `OARLOCK_USER`, `OARLOCK_PASSWORD`, `OARLOCK_PASSWORD_FILE` | a user, or `NAME:PASSWORD`, and its password |
    /// | `OARLOCK_AUTH_JWT_TOKEN`, `OARLOCK_TOKEN_FILE` | a token instead of a user |
    ///
    /// # Errors
    /// [`Error::Invalid`] if the variables do not fit together; otherwise the same as for [`Client::connect`].
    pub async fn from_env() -> Result<Self> {
        let endpoints = variable("OARLOCK_ENDPOINTS");
        // The settings file probably names another cluster than the default.
        if endpoints.is_none() && variable("OARLOCK_CONFIG").is_some() {
            return Err(invalid(
                "OARLOCK_CONFIG is set, but this client reads no settings file; set OARLOCK_ENDPOINTS",
            ));
        }
        let mut builder = Self::builder();
        if let Some(tls) = tls()? {
            builder = builder.tls(tls);
        }
        if let Some(credentials) = credentials()? {
            builder = builder.credentials(credentials);
        }
        let endpoints = endpoints.as_deref().unwrap_or(DEFAULT_ENDPOINT);
        builder.connect(endpoints.split(',').map(str::to_owned).collect::<Vec<_>>()).await
    }
}

fn tls() -> Result<Option<Tls>> {
    let trusting = variable("OARLOCK_CACERT").map(|file| Tls::new().authorities(file));
    match (variable("OARLOCK_CERT"), variable("OARLOCK_CERT_KEY")) {
        (None, None) => Ok(trusting),
        (Some(certificate), Some(key)) => {
            Ok(Some(trusting.unwrap_or_default().certificate(certificate, key)))
        }
        _ => Err(invalid("a client certificate needs both OARLOCK_CERT and OARLOCK_CERT_KEY")),
    }
}

/// Reads the login. An incomplete one is an error, because the client would act as the user of its certificate.
fn credentials() -> Result<Option<Credentials>> {
    let mut logins = Vec::new();
    if let Some(user) = variable("OARLOCK_USER") {
        if let Some((name, password)) = user.split_once(':') {
            logins.push(Credentials::password(name, password));
        } else {
            logins.extend(variable("OARLOCK_PASSWORD").map(|text| Credentials::password(&user, text)));
            logins.extend(
                variable("OARLOCK_PASSWORD_FILE").map(|file| Credentials::password_file(&user, file)),
            );
        }
        if logins.is_empty() {
            return Err(invalid("OARLOCK_USER needs OARLOCK_PASSWORD or OARLOCK_PASSWORD_FILE"));
        }
    }
    logins.extend(variable("OARLOCK_AUTH_JWT_TOKEN").map(Credentials::token));
    logins.extend(variable("OARLOCK_TOKEN_FILE").map(Credentials::token_file));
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
