//! Rules for web pages that send requests to a member from a browser, and for proxies in front of it.

use super::setting_sources::split_list;
use super::{ConfigError, Settings};
use http::Uri;
use std::net::IpAddr;
use std::time::Duration;

/// Default of `--console-login-ttl`, in seconds: the length of a shift.
const CONSOLE_LOGIN_TTL: u64 = 12 * 60 * 60;

/// Rules for web pages that send requests from a browser, and for proxies. Other clients send no origin, so `origins`
/// does not limit them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Web {
    /// Allowed origins of web pages, as `http://host:port`. Pages from this member are always allowed.
    pub origins: Names,
    /// Allowed host names in requests of web clients, without a port.
    pub hosts: Names,
    /// Networks of proxies that send the client's address by the PROXY protocol.
    pub proxies: Vec<IpNetwork>,
    /// Mode of the web console.
    pub console: ConsoleMode,
    /// Name of the cluster in the console, if the operator has given one.
    pub console_title: Option<String>,
    /// Further origins of the console's own pages, in lower case. They get no access to the APIs.
    pub console_origins: Vec<String>,
    /// Time after the last loaded page at which a login to the console ends.
    pub console_login_ttl: Duration,
}

/// Mode of the web console.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConsoleMode {
    /// The console offers actions while authentication is on, and otherwise only reads.
    #[default]
    Auto,
    /// The console only reads.
    Read,
    /// The console offers actions, also without authentication.
    Write,
    /// The member has no console.
    Off,
}

impl ConsoleMode {
    fn parse(text: Option<&str>) -> Result<Self, ConfigError> {
        match text {
            None | Some("auto") => Ok(Self::Auto),
            Some("read") => Ok(Self::Read),
            Some("write") => Ok(Self::Write),
            Some("off") => Ok(Self::Off),
            Some(odd) => {
                Err(ConfigError::bad("console", format!("is {odd:?}; write auto, read, write or off")))
            }
        }
    }
}

/// An IP network in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpNetwork {
    address: IpAddr,
    /// Length of the prefix that all addresses share, in bits.
    bits: u32,
}

impl IpNetwork {
    /// Parses a network such as `10.0.0.0/8`, or a single address. IPv4 addresses may be written as IPv6, such as
    /// `::ffff:10.0.0.7`.
    fn parse(text: &str) -> Option<Self> {
        let (address, bits) =
            text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
        let address: IpAddr = address.parse().ok()?;
        let all = if address.is_ipv4() { 32 } else { 128 };
        let bits: u32 = bits.map_or(Some(all), |bits| bits.parse().ok())?;
        let canonical = address.to_canonical();
        // IPv4 addresses in IPv6 have a common prefix of 96 bits.
        let common = if canonical == address { 0 } else { 96 };
        (common..=all).contains(&bits).then(|| Self { address: canonical, bits: bits - common })
    }

    /// Returns whether an address is in the network.
    pub fn has(&self, ip: IpAddr) -> bool {
        let differs = match (self.address, ip.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            _ => return false,
        };
        differs >= self.bits
    }
}

/// A list of names, which may stand for all names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Names {
    /// The list of names is not set.
    #[default]
    Unset,
    /// The list contains every name.
    All,
    /// Names in lower case.
    These(Vec<String>),
}

impl Names {
    fn parse(text: Option<&str>) -> Self {
        let names = text.unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty());
        let names: Vec<String> = names.map(|name| name.trim_end_matches('/').to_ascii_lowercase()).collect();
        match names.as_slice() {
            [] => Self::Unset,
            names if names.iter().any(|name| name == "*") => Self::All,
            _ => Self::These(names),
        }
    }

    /// Returns whether the list contains a name.
    pub fn name(&self, one: &str) -> bool {
        match self {
            Self::Unset => false,
            Self::All => true,
            Self::These(names) => names.iter().any(|name| name.eq_ignore_ascii_case(one)),
        }
    }
}

impl Web {
    pub(super) fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        let origins = Names::parse(settings.cors.as_deref());
        if let Names::These(origins) = &origins
            && let Some(odd) = origins.iter().find(|origin| !is_origin(origin))
        {
            let what = format!("has {odd:?}; write origins such as https://console.example, or *");
            return Err(ConfigError::bad("cors", what));
        }
        let network = |word: &str| {
            IpNetwork::parse(word).ok_or_else(|| {
                let what = format!("has {word:?}; write networks such as 10.0.0.0/8, or addresses");
                ConfigError::bad("proxy-protocol-from", what)
            })
        };
        let proxies = split_list(&settings.proxy_protocol_from);
        let proxies = proxies.iter().map(|word| network(word)).collect::<Result<_, _>>()?;
        let console = ConsoleMode::parse(settings.console.as_deref())?;
        let login_ttl = settings.console_login_ttl.unwrap_or(CONSOLE_LOGIN_TTL);
        if login_ttl == 0 {
            return Err(ConfigError::bad("console-login-ttl", "is 0 s; at least 1 is needed".into()));
        }
        Ok(Self {
            origins,
            hosts: Names::parse(settings.host_whitelist.as_deref()),
            proxies,
            console,
            console_title: settings.console_title.clone().filter(|title| !title.is_empty()),
            console_origins: console_origins(settings)?,
            console_login_ttl: Duration::from_secs(login_ttl),
        })
    }
}

fn console_origins(settings: &Settings) -> Result<Vec<String>, ConfigError> {
    let refusal = |odd: &str| {
        let what = format!("has {odd:?}; write origins without a path, such as http://console.example");
        Err(ConfigError::bad("console-origins", what))
    };
    match Names::parse(settings.console_origins.as_deref()) {
        Names::Unset => Ok(Vec::new()),
        // Every web page could then post the console's forms.
        Names::All => refusal("*"),
        Names::These(origins) => match origins.iter().find(|origin| !is_origin(origin)) {
            Some(odd) => refusal(odd),
            None => Ok(origins),
        },
    }
}

fn is_origin(text: &str) -> bool {
    let is_one = |uri: &Uri| uri.scheme().is_some() && uri.host().is_some() && uri.path() == "/";
    text.parse().is_ok_and(|uri| is_one(&uri))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Result<Names, ConfigError> {
        let settings = Settings { cors: Some(text.into()), ..Settings::default() };
        Web::from_settings(&settings).map(|web| web.origins)
    }

    #[test]
    fn networks_have_their_addresses() {
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("10.0.0.7", "10.0.0.7", "10.0.0.6"),
            ("10.0.0.7", "::ffff:10.0.0.7", "::1"),
            ("::ffff:10.0.0.7", "10.0.0.7", "10.0.0.6"),
            ("::ffff:10.0.0.0/104", "10.255.0.1", "11.0.0.1"),
            ("2001:db8::/33", "2001:db8::1", "2001:db8:8000::1"),
            ("0.0.0.0/0", "192.0.2.1", "2001:db8::1"),
        ] {
            let read = IpNetwork::parse(network).expect(network);
            assert!(read.has(inside.parse().expect("an address")), "{network} {inside}");
            assert!(!read.has(outside.parse().expect("an address")), "{network} {outside}");
        }
        for odd in ["", "10.0.0.0/33", "10.0.0.0/", "ten", "10.0.0.0/8/9", "::ffff:10.0.0.0/8"] {
            assert_eq!(IpNetwork::parse(odd), None, "{odd}");
        }
    }

    #[test]
    fn origins_are_read_as_people_write_them() {
        let both = of("https://A.example/ , http://b.example:8080").expect("good");
        assert!(both.name("https://a.example") && both.name("http://b.example:8080"));
        assert!(!both.name("http://a.example") && !both.name("null"));
        assert!(of("https://a.example,*").expect("good").name("null"));
        assert_eq!(of("").expect("good"), Names::Unset);
        assert!(of("a.example").expect_err("no scheme").to_string().contains("https://"));
        assert!(of("https://a.example/page").is_err());
    }
}
