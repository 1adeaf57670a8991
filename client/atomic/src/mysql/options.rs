//! Parses addresses of MariaDB and MySQL, with the TLS options of their clients and drivers.
//!
//! ```text
//! mysql://shop@db2/shop?ssl-mode=VERIFY_IDENTITY&ssl-ca=/etc/ssl/db2.crt
//! mariadb://shop@db2/shop?ssl=true&primary=true
//! ```

use super::role::DeclaredRole;
use super::tls::{MySqlTls, MySqlTlsMode};
use crate::address::Address;
use crate::connect::invalid;
use crate::error::Error;
use mysql_async::{Opts, OptsBuilder};
use percent_encoding::percent_decode_str;
use std::path::PathBuf;

/// Parsed address.
#[derive(Debug)]
pub(super) struct MySqlOptions {
    /// Driver options, without TLS.
    pub(super) opts: Opts,
    pub(super) tls: MySqlTls,
    pub(super) database: String,
    pub(super) declared_role: DeclaredRole,
}

/// TLS options as written in the address.
#[derive(Debug, Default)]
struct WrittenTls {
    mode: Option<MySqlTlsMode>,
    /// Value of `ssl=true` and similar options. An explicit mode has precedence.
    switch: Option<MySqlTlsMode>,
    verifies_authority: Option<bool>,
    verifies_name: Option<bool>,
    authorities: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl MySqlOptions {
    /// Parses an address, and reads its password. Also parses the names of its files for TLS.
    ///
    /// # Errors
    /// [`Error::Invalid`] describes the mistake, without the password.
    pub(super) fn read(address: &str) -> Result<Self, Error> {
        let server = if address.starts_with("mariadb:") { "MariaDB" } else { "MySQL" };
        let Address { url, password } = Address::read(address)?;
        check_encoding(&url)?;
        let (place, query) = url.split_once('?').unwrap_or((&url, ""));
        let (mut written, mut others) = (WrittenTls::default(), Vec::new());
        let mut declared_role = DeclaredRole::Unknown;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if name == "primary" {
                declared_role = match value {
                    "true" => DeclaredRole::Primary,
                    "auto" => DeclaredRole::ByReplication,
                    _ => return Err(invalid(format!("primary={value} is neither true nor auto"))),
                };
            } else if !written.parse_tls_option(name, &percent_decode_str(value).decode_utf8_lossy())? {
                others.push(pair);
            }
        }
        // The driver uses one scheme for both servers.
        let place = place.replacen("mariadb://", "mysql://", 1);
        let opts = Opts::from_url(&format!("{place}?{}", others.join("&")))
            .map_err(|error| invalid(format!("this is no address of {server}: {error}")))?;
        let Some(database) = opts.db_name().map(str::to_owned) else {
            return Err(invalid(format!("the address of {server} names no database")));
        };
        let password = password.or_else(|| opts.pass().map(str::to_owned));
        // Otherwise the driver would look for a Unix socket instead of using the address.
        let opts = OptsBuilder::from_opts(opts).pass(password).prefer_socket(false);
        Ok(Self { opts: opts.into(), tls: written.into_tls_settings()?, database, declared_role })
    }
}

/// Refuses an address with a password that is not percent-encoded. The driver would take the rest of the password for a
/// host or an option, and show it in error messages.
fn check_encoding(url: &str) -> Result<(), Error> {
    let behind_scheme = url.split_once("://").map_or("", |(_, rest)| rest);
    let (place, query) = behind_scheme.split_once('?').unwrap_or((behind_scheme, ""));
    let (authority, path) = place.split_once('/').unwrap_or((place, ""));
    let is_cut_by_slash = path.contains('@') && (path.contains('/') || !authority.contains('@'));
    let names = query.split('&').map(|pair| pair.split_once('=').map_or(pair, |(name, _)| name));
    let is_cut_by_question_mark = names.into_iter().any(|name| name.contains(['@', '/', ':']))
        || (path.is_empty() && query.contains('@'));
    if url.contains('#') || is_cut_by_slash || is_cut_by_question_mark {
        let what = "in an address, a user's name or password has to write # as %23, / as %2F, ? as %3F, @ as %40, : as \
                    %3A and % as %25. password_file and password_env take a password as it is";
        return Err(invalid(what));
    }
    Ok(())
}

impl WrittenTls {
    /// Parses an option if it is about TLS, and returns whether it is. `ssl-ca`, `ssl_ca` and `sslCa` are the same
    /// option.
    fn parse_tls_option(&mut self, name: &str, value: &str) -> Result<bool, Error> {
        let plain_name = name.replace(['-', '_'], "").to_ascii_lowercase();
        let wrong = |what: &str| invalid(format!("{name}={value} {what}"));
        let flag = || match value.to_ascii_lowercase().as_str() {
            "true" | "1" | "yes" | "on" => Ok(Some(true)),
            "false" | "0" | "no" | "off" => Ok(Some(false)),
            _ => Err(wrong("is neither true nor false")),
        };
        let mode = || {
            let what = "is none of DISABLED, PREFERRED, REQUIRED, VERIFY_CA and VERIFY_IDENTITY";
            MySqlTlsMode::parse(value).ok_or_else(|| wrong(what)).map(Some)
        };
        let file = || Some(PathBuf::from(value)).filter(|_| !value.is_empty());
        match plain_name.as_str() {
            "sslmode" | "tls" => self.mode = mode()?,
            "ssl" | "usessl" | "requiressl" => self.switch = mode()?,
            "verifyca" | "sslverifycert" => self.verifies_authority = flag()?,
            "verifyidentity" | "sslverifyidentity" => self.verifies_name = flag()?,
            "verifyservercertificate" | "sslverifyservercert" => {
                (self.verifies_authority, self.verifies_name) = (flag()?, flag()?);
            }
            "sslca" | "sslrootcert" | "serversslcert" => self.authorities = file(),
            "sslcert" => self.certificate = file(),
            "sslkey" => self.key = file(),
            // With `ssl-ca` only the CAs in that file are trusted, and without it those of the operating system.
            "builtinroots" => drop(flag()?),
            other if other.starts_with("ssl") || other.starts_with("tls") => {
                let known = "ssl-mode, ssl-ca, ssl-cert and ssl-key are";
                return Err(invalid(format!(
                    "the option {name} is not among those that Oarlock follows; {known}"
                )));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn into_tls_settings(self) -> Result<MySqlTls, Error> {
        use MySqlTlsMode as M;
        let Self { mode, switch, verifies_authority, verifies_name, authorities, certificate, key } = self;
        let implied = match (&authorities, &certificate) {
            (Some(_), _) => M::VerifyCa,
            (None, Some(_)) => M::Required,
            (None, None) => M::Preferred,
        };
        let at_least = match (verifies_authority, verifies_name) {
            (_, Some(true)) => M::VerifyIdentity,
            (Some(true), _) => M::VerifyCa,
            _ => M::Disabled,
        };
        let at_most = match (verifies_authority, verifies_name) {
            (Some(false), _) => M::Required,
            (_, Some(false)) => M::VerifyCa,
            _ => M::VerifyIdentity,
        };
        let mode = match mode.or(switch).unwrap_or(implied) {
            M::Disabled => return Ok(MySqlTls::default()),
            mode => mode.max(at_least).min(at_most),
        };
        if mode == M::VerifyCa && authorities.is_none() {
            // Otherwise every server with a certificate of any public CA would be trusted.
            return Err(invalid("ssl-mode=VERIFY_CA needs ssl-ca=FILE, the certificate of the authority"));
        }
        let certificate = match (certificate, key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err(invalid("ssl-cert and ssl-key belong together: an address needs both or none")),
        };
        MySqlTls::new(mode, authorities, certificate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(query: &str) -> Result<MySqlTlsMode, String> {
        let read = MySqlOptions::read(&format!("mysql://shop@db1/shop?{query}"));
        read.map(|options| options.tls.mode()).map_err(|error| error.to_string())
    }

    #[test]
    fn options_for_tls_are_known_in_the_spellings_of_many_clients() {
        use MySqlTlsMode as M;
        let made = rcgen::generate_simple_self_signed(["db1".to_owned()]).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), made.cert.pem()).unwrap();
        let ca = file.path().display();
        for (query, expected) in [
            ("", M::Preferred),
            ("ssl-mode=DISABLED", M::Disabled),
            ("useSSL=false", M::Disabled),
            ("ssl_mode=preferred", M::Preferred),
            ("sslMode=REQUIRED", M::Required),
            ("tls=skip-verify", M::Required),
            ("require_ssl=true", M::VerifyIdentity),
            ("ssl=true", M::VerifyIdentity),
            ("sslmode=verify-full", M::VerifyIdentity),
            ("require_ssl=true&verify_ca=false", M::Required),
            ("useSSL=true&verifyServerCertificate=false", M::Required),
            (&format!("ssl-ca={ca}"), M::VerifyCa),
            (&format!("ssl_ca={ca}&ssl_verify_identity=true"), M::VerifyIdentity),
            (&format!("require_ssl=true&verify_identity=false&sslca={ca}"), M::VerifyCa),
            (&format!("ssl-mode=VERIFY_CA&ssl-ca={ca}&pool_max=20"), M::VerifyCa),
        ] {
            assert_eq!(mode(query), Ok(expected), "{query}");
        }
    }

    #[test]
    fn options_that_cannot_be_followed_are_named() {
        for (query, named) in [
            ("ssl-mode=ON_SUNDAYS", "ON_SUNDAYS"),
            ("ssl-mode=VERIFY_CA", "needs ssl-ca"),
            ("ssl-ca=/no/such.crt", "/no/such.crt"),
            ("ssl-cert=/no/such.crt", "ssl-key"),
            ("ssl-cipher=AES256-SHA", "ssl-cipher"),
            ("tls_version=TLSv1", "tls_version"),
            ("verify_ca=perhaps", "neither true nor false"),
            ("charset=utf8", "charset"),
        ] {
            let refused = mode(query).unwrap_err();
            assert!(refused.contains(named), "{query}: {refused}");
        }
    }

    #[test]
    fn a_password_that_is_not_encoded_is_explained_and_not_shown() {
        for password in ["p@s3cret#1/ü", "s3cret#", "a/s3cret", "p@a/s3cret", "a?s3cret", "a?s3cret=1"] {
            let refused =
                MySqlOptions::read(&format!("mysql://app:{password}@db1/shop")).unwrap_err().to_string();
            assert!(refused.contains("%23") && !refused.contains("s3cret"), "{password}: {refused}");
        }
        for (address, password) in [
            ("mysql://app:p%40ss%231%2F%C3%BC@db1/shop", "p@ss#1/ü"),
            ("mysql://app:p@ss:1%@db1/shop", "p@ss:1%"),
            ("mysql://app:a@db1/b@ck", "a"),
        ] {
            let read = MySqlOptions::read(address).unwrap();
            assert_eq!((read.opts.pass(), read.opts.ip_or_hostname()), (Some(password), "db1"), "{address}");
        }
    }
}
