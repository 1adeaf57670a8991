//! Flags of `certs`.

use clap::{Args, Subcommand};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Verbs of `certs`.
#[derive(Debug, Subcommand)]
pub enum CertsVerb {
    /// Make an authority, and certificates that it signs. Say which flags use them.
    ///
    /// Do it again to add others, and to renew what ends within 30 days. Whoever has the authority's key, ca.key, can
    /// pretend to be everybody: keep the directory on a machine of its own, and copy only what each one needs.
    Make(CertsMakeArgs),
    /// Show whose certificates there are, for which hosts, and until when.
    Show {
        /// Certificates, or directories with them.
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
    /// Revoke certificates that `certs make` made: --client-crl-file and --peer-crl-file read the list.
    Revoke {
        /// The directory with the authority.
        directory: PathBuf,
        /// Users and members.
        #[command(flatten)]
        owners: RevokedOwnersArgs,
    },
}

/// Users and members whose certificates are revoked.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct RevokedOwnersArgs {
    /// A user's.
    // The same id as the global login flag `--user`, which is then not offered here.
    #[arg(id = "user", long = "user", value_name = "NAME")]
    pub users: Vec<String>,
    /// A member's.
    #[arg(long = "member", value_name = "NAME")]
    pub members: Vec<String>,
}

/// Arguments of `certs make`.
#[derive(Debug, Args)]
pub struct CertsMakeArgs {
    /// Where they are kept. It is made if it is not there.
    pub directory: PathBuf,
    /// A member, and the names and addresses at which others reach it. May be repeated.
    ///
    /// An existing certificate keeps its hosts, and gets these as well. To remove a host, delete the member's .crt
    /// file first.
    #[arg(long = "member", value_name = "NAME=HOST,...", value_parser = MemberHosts::parse)]
    pub members: Vec<MemberHosts>,
    /// A user of the cluster. May be repeated.
    // The same id for the same reason as in [`RevokedOwnersArgs`].
    #[arg(id = "user", long = "user", value_name = "NAME")]
    pub users: Vec<String>,
    /// Days for which certificates are good. The authority is good for ten years.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub days: u32,
    /// The same as a time, such as 8h. The next run remembers neither.
    #[arg(long, value_name = "TIME", conflicts_with = "days", value_parser = certificate_lifetime)]
    pub valid_for: Option<Duration>,
}

impl CertsMakeArgs {
    /// Returns the time for which new certificates are valid.
    pub fn lifetime(&self) -> Duration {
        self.valid_for.unwrap_or(Duration::from_hours(24) * self.days)
    }
}

fn certificate_lifetime(word: &str) -> Result<Duration, String> {
    // A bare number would mean seconds, but days to most who type it.
    let lifetimes = Duration::from_mins(1)..=Duration::from_hours(3650 * 24);
    let lifetime = humantime::parse_duration(word).ok().filter(|time| lifetimes.contains(time));
    lifetime.ok_or_else(|| "write a time with a unit, from 1m to 3650d".into())
}

/// A member with the hosts on which others reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberHosts {
    /// The member's name.
    pub name: String,
    /// Host names and IP addresses.
    pub hosts: Vec<String>,
}

impl MemberHosts {
    /// Parses `NAME=HOST,...`.
    pub fn parse(word: &str) -> Result<Self, String> {
        let (name, hosts) = word.split_once('=').ok_or("write NAME=HOST, such as n1=10.0.0.1")?;
        let hosts = hosts.split(',').map(str::trim).filter(|host| !host.is_empty());
        let hosts = hosts.map(certificate_host).collect::<Result<Vec<_>, _>>()?;
        if name.is_empty() || hosts.is_empty() {
            return Err("write NAME=HOST, such as n1=10.0.0.1".into());
        }
        Ok(Self { name: name.to_owned(), hosts })
    }
}

/// Returns a host as a certificate must list it: without the brackets of a URL, and without a dot at the end.
fn certificate_host(text: &str) -> Result<String, String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if let Ok(address) = bare.parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
            && label.trim_matches('-') == label
    };
    let last = name.rsplit('.').next().unwrap_or(name);
    let why = if name.contains('=') {
        "write --member once for each member"
    } else if name.contains([':', '/']) {
        "leave out the scheme, the port and the path"
    } else if name.contains(char::is_whitespace) {
        "separate hosts with commas"
    } else if !name.is_ascii() {
        "write an international name in Punycode (xn--...)"
    } else if name.len() > 253 || !name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label) {
        "a name has letters, digits and hyphens between its dots, and may begin with *."
    } else if last.chars().all(|c| c.is_ascii_digit()) {
        "an IPv4 address has four numbers from 0 to 255"
    } else {
        return Ok(name.to_owned());
    };
    Err(format!("{text:?} is no host; {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_that_people_copy_from_urls_are_corrected_or_refused() {
        let hosts =
            |text: &str| MemberHosts::parse(&format!("n1={text}")).map(|member| member.hosts.join(" "));
        for (text, expected) in [
            ("[fd00::6]", "fd00::6"),
            ("fd00:0::6, 10.0.0.5", "fd00::6 10.0.0.5"),
            ("n1.example.,*.pods.example,db_1,", "n1.example *.pods.example db_1"),
        ] {
            assert_eq!(hosts(text).as_deref(), Ok(expected));
        }
        for (text, why) in [
            ("10.0.0.5:2380", "the port"),
            ("[fd00::6]:2380", "the port"),
            ("https://n1", "the scheme"),
            ("10.0.0.300", "four numbers"),
            ("10.0.0", "four numbers"),
            ("n 7", "commas"),
            ("b\u{fc}ro.example", "Punycode"),
            ("a..b", "between its dots"),
            ("[n1]", "between its dots"),
            ("me@n1", "between its dots"),
            ("", "NAME=HOST"),
        ] {
            let error = hosts(text).expect_err(text);
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
