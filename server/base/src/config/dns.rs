//! Settings of the DNS server for service discovery.

use super::{ConfigError, Settings};
use hickory_proto::rr::Name;
use oarlock_proto::registry;
use std::net::IpAddr;
use std::time::Duration;

const LISTEN: &str = "dns-listen";
const DOMAIN: &str = "dns-domain";
const TTL: &str = "dns-ttl";
/// Maximum length of the domain, in bytes. Names of instances must fit in front of it.
const DOMAIN_BYTES_MAX: usize = 100;
/// Maximum time to live of an answer, in seconds.
const TTL_MAX: u64 = 24 * 3600;
/// Lowest limit on the age of answers. During an election, the data of all members is a few seconds old.
const AGE_LIMIT_MIN: Duration = Duration::from_secs(5);

/// Settings of the DNS server for service discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dns {
    /// Listening addresses as `host:port`. Empty: the DNS server is off.
    pub listen: Vec<String>,
    /// Domain whose names the server answers.
    pub domain: Name,
    /// Time to live of an answer, in seconds. Too low: more queries. Too high: clients connect to instances that are
    /// gone.
    pub ttl_s: u32,
    /// Zone whose instances come first, unless the queried name says otherwise.
    pub zone: Option<String>,
    /// Maximum number of records in an answer. Too high: answers do not fit into UDP, and need TCP.
    pub answers_max: usize,
    /// Percentage of usable instances below which an answer contains all instances, because then a fault of the health
    /// checks is more likely than so many failed instances. 0 turns this off.
    pub panic_percent: u8,
    /// Age of the member's data above which every query fails, so that resolvers ask another member. `None`: old answers
    /// are given for ever, which is better than none while the cluster has no majority.
    pub age_max: Option<Duration>,
    /// Answers queries, which carry no credentials, even while authentication is on.
    pub anonymous: bool,
}

impl Dns {
    pub(super) fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        let listen = settings.dns_listen.as_deref().unwrap_or_default();
        let listen = listen.split(',').map(str::trim).filter(|part| !part.is_empty()).map(authority);
        let answers_max = settings.dns_max_answers.unwrap_or(32);
        if !(1..=1000).contains(&answers_max) {
            return Err(ConfigError::bad(
                "dns-max-answers",
                format!("is {answers_max}; it must be between 1 and 1000"),
            ));
        }
        let panic_percent = settings.dns_panic_threshold.unwrap_or(0);
        if panic_percent > 100 {
            return Err(ConfigError::bad(
                "dns-panic-threshold",
                format!("is {panic_percent}; it is a percentage, so at most 100"),
            ));
        }
        let zone = settings.dns_zone.clone().filter(|zone| !zone.is_empty());
        Ok(Self {
            listen: listen.collect::<Result<_, _>>()?,
            domain: domain(settings.dns_domain.as_deref().unwrap_or("oarlock."))?,
            ttl_s: ttl(settings.dns_ttl.as_deref().unwrap_or("5s"))?,
            zone,
            answers_max: answers_max as usize,
            panic_percent: panic_percent as u8,
            age_max: settings.dns_max_age.as_deref().map(age_max).transpose()?,
            anonymous: settings.dns_anonymous.unwrap_or(false),
        })
    }

    /// Returns the addresses that DNS answers give for this DNS server: those on which it listens, or the member's
    /// advertised addresses if it listens on all interfaces.
    pub fn servers(&self, listening: &[IpAddr], advertised: &[IpAddr]) -> Vec<IpAddr> {
        let named: Vec<IpAddr> = listening.iter().filter(|ip| !ip.is_unspecified()).copied().collect();
        if named.is_empty() { advertised.to_vec() } else { named }
    }
}

fn authority(text: &str) -> Result<String, ConfigError> {
    let parts = text.rsplit_once(':').filter(|(host, _)| !host.is_empty() && !host.contains(['/', ' ']));
    let port = parts.and_then(|(_, port)| port.parse::<u16>().ok());
    let Some(_) = port else {
        return Err(ConfigError::bad(
            LISTEN,
            format!("has {text:?}; write HOST:PORT, such as 127.0.0.1:8600"),
        ));
    };
    Ok(text.to_owned())
}

fn domain(text: &str) -> Result<Name, ConfigError> {
    let labels: Vec<&str> = text.trim_end_matches('.').split('.').collect();
    let is_label = |label: &&str| registry::is_name(&label.to_ascii_lowercase());
    if text.len() > DOMAIN_BYTES_MAX || !labels.iter().all(is_label) {
        let how = format!(
            "it must be a domain of at most {DOMAIN_BYTES_MAX} bytes, such as oarlock. or sd.example.com"
        );
        return Err(ConfigError::bad(DOMAIN, format!("is {text:?}; {how}")));
    }
    Name::from_labels(labels.iter().map(|label| label.as_bytes()))
        .map_err(|error| ConfigError::bad(DOMAIN, format!("is {text:?}: {error}")))
}

fn ttl(text: &str) -> Result<u32, ConfigError> {
    let seconds = match text.parse() {
        Ok(seconds) => Some(seconds),
        Err(_) => humantime::parse_duration(text).ok().map(|ttl| ttl.as_secs()),
    };
    let seconds =
        seconds.filter(|seconds| *seconds <= TTL_MAX).and_then(|seconds| u32::try_from(seconds).ok());
    seconds
        .ok_or_else(|| ConfigError::bad(TTL, format!("is {text:?}; write a time of at most 24h, such as 5s")))
}

fn age_max(text: &str) -> Result<Duration, ConfigError> {
    let age = text.parse().map(Duration::from_secs).or_else(|_| humantime::parse_duration(text));
    age.ok().filter(|age| *age >= AGE_LIMIT_MIN).ok_or_else(|| {
        let how = format!("write a time of at least {AGE_LIMIT_MIN:?}, such as 15s");
        ConfigError::bad("dns-max-age", format!("is {text:?}; {how}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(change: impl FnOnce(&mut Settings)) -> Result<Dns, ConfigError> {
        let mut settings = Settings::default();
        change(&mut settings);
        Dns::from_settings(&settings)
    }

    #[test]
    fn it_is_off_unless_it_is_told_where_to_listen() {
        let dns = of(|_| {}).expect("defaults are good");
        assert!(dns.listen.is_empty() && !dns.anonymous);
        assert_eq!((dns.domain.to_string().as_str(), dns.ttl_s, dns.panic_percent), ("oarlock.", 5, 0));
        let dns = of(|settings| settings.dns_listen = Some("127.0.0.1:53, [::1]:53".into())).expect("good");
        assert_eq!(dns.listen, ["127.0.0.1:53", "[::1]:53"]);
        let dns = of(|settings| settings.dns_domain = Some("SD.example.com".into())).expect("good");
        assert_eq!(dns.domain.to_string(), "SD.example.com.");
    }

    #[test]
    fn what_cannot_be_is_refused() {
        for listen in ["53", ":53", "http://127.0.0.1:53", "127.0.0.1:x"] {
            assert!(of(|settings| settings.dns_listen = Some(listen.into())).is_err(), "{listen}");
        }
        for domain in ["", ".", "a..b", "-a", "a b", &"a.".repeat(60)] {
            assert!(of(|settings| settings.dns_domain = Some(domain.into())).is_err(), "{domain}");
        }
        assert!(of(|settings| settings.dns_ttl = Some("soon".into())).is_err());
        assert!(of(|settings| settings.dns_max_age = Some("0".into())).is_err());
        assert!(of(|settings| settings.dns_max_answers = Some(0)).is_err());
        assert!(of(|settings| settings.dns_panic_threshold = Some(101)).is_err());
    }

    #[test]
    fn a_server_that_listens_everywhere_is_found_where_the_member_is() {
        let dns = of(|_| {}).expect("good");
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        assert_eq!(dns.servers(&[ip("10.0.0.1")], &[ip("10.0.0.2")]), [ip("10.0.0.1")]);
        assert_eq!(dns.servers(&[ip("0.0.0.0")], &[ip("10.0.0.2")]), [ip("10.0.0.2")]);
    }
}
