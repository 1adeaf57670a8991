//! The agent's configuration file.

mod hold;
mod in_effect;
mod journal;
mod monitor;
mod offline;
mod outbox;
mod reload;
mod replica;
mod resource_check;
mod shim;
mod values;

pub use hold::HoldSection;
pub use journal::JournalSection;
#[cfg(feature = "atomic")]
pub use journal::ListenerSection;
pub use monitor::{EmptyQueryMeaning, MonitorRuleSection, MonitorSection};
pub use offline::OfflineSection;
pub use outbox::OutboxOf;
pub use replica::{ReplicaOf, check_replicas};
pub use shim::ShimOf;

use crate::args::CheckTlsArgs;
use crate::error::CommandError;
use crate::{text, toml_file};
use oarlock_client::registry::{Check, Instance};
use reload::FixedSettings;
use resource_check::resource_check;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug, Formatter};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use values::{list, maybe_number, maybe_time, number, ports, time};

/// Tables whose keys the user chooses.
const USER_TABLES: [&str; 6] =
    ["metadata", "ports", "headers", "prometheus_headers", "backends", "earlier_programs"];

/// Contents of the configuration file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Address of the HTTP API for programs of this machine; without it, there is none. It must be a loopback
    /// address, because everybody who reaches it may report.
    pub http: Option<SocketAddr>,
    /// Timeout of the agent's sessions. If the agent dies, its services are gone after that, and others take
    /// over its replicas.
    #[serde(default = "ten_seconds", deserialize_with = "time")]
    pub session_timeout: Duration,
    /// Time between draining the services and deregistering them, when the agent stops.
    #[serde(default = "two_seconds", deserialize_with = "time")]
    pub drain: Duration,
    /// Services to register.
    #[serde(default)]
    pub service: Vec<Service>,
    /// The monitor of this machine's site.
    pub monitor: Option<MonitorSection>,
    /// Responders that answer 503.
    #[serde(default)]
    pub hold: Vec<HoldSection>,
    /// Prefix of the keys that hold the decisions of transactions. The default is that of `oarlock atomic`.
    pub atomic_root: Option<String>,
    /// Time that programs have from the beginning of a transaction to its commit. All agents and coordinators that use
    /// the root share this setting; without it, the value that was set before applies, or 10 s.
    #[serde(default, deserialize_with = "maybe_time")]
    #[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use it"))]
    pub atomic_deadline: Option<Duration>,
    /// The databases that take part in transactions.
    #[serde(default)]
    pub resource: Vec<Resource>,
    /// Destinations for the messages of outboxes.
    #[serde(default)]
    pub outbox: Vec<OutboxOf>,
    /// Marks in the databases, and comparisons between them.
    pub journal: Option<JournalSection>,
    /// Cache and outbox for programs that must work without the cluster.
    pub offline: Option<OfflineSection>,
    /// Shims in front of services of this machine.
    #[serde(default)]
    pub shim: Vec<ShimOf>,
    /// Replicas of services whose handlers are in programs of this machine.
    #[serde(default)]
    pub replica: Vec<ReplicaOf>,
    /// The settings as `--check` prints them, without secrets.
    #[serde(skip)]
    pub in_effect: toml::Table,
    /// The settings that a reload does not apply, as they are written.
    #[serde(skip)]
    fixed: FixedSettings,
}

/// A database that takes part in transactions.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct Resource {
    /// Name of the database.
    pub name: String,
    /// URL of the database. It may contain a password.
    pub url: String,
}

/// Shows the name only, because the URL may contain a password.
impl Debug for Resource {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Resource({:?}, ..)", self.name)
    }
}

/// An instance of a service on this machine.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Service {
    pub name: String,
    pub instance: String,
    /// Target of the instance, if the service is a name.
    pub target: Option<String>,
    address: String,
    #[serde(default, deserialize_with = "number")]
    port: u16,
    #[serde(default, deserialize_with = "ports")]
    ports: BTreeMap<String, u16>,
    #[serde(default)]
    zone: String,
    #[serde(default, deserialize_with = "maybe_number")]
    weight: Option<u32>,
    #[serde(default, deserialize_with = "list")]
    tags: Vec<String>,
    #[serde(default)]
    metadata: BTreeMap<String, String>,
    /// Time for which an instance may be critical before it is deregistered.
    #[serde(default, deserialize_with = "maybe_time")]
    pub remove_after: Option<Duration>,
    #[serde(default)]
    check: Vec<CheckOf>,
}

/// A health check: exactly one of the first seven fields, and its timing.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckOf {
    http: Option<String>,
    actuator: Option<String>,
    resource: Option<String>,
    tcp: Option<String>,
    grpc: Option<String>,
    #[serde(default, deserialize_with = "maybe_time")]
    ttl: Option<Duration>,
    command: Option<Vec<String>>,
    /// Name of the service whose health a `grpc` check requests.
    #[serde(default)]
    grpc_service: String,
    #[serde(default, deserialize_with = "maybe_time")]
    every: Option<Duration>,
    #[serde(default, deserialize_with = "maybe_time")]
    timeout: Option<Duration>,
    #[serde(default, deserialize_with = "maybe_number")]
    failures: Option<u32>,
    #[serde(default, deserialize_with = "maybe_number")]
    successes: Option<u32>,
    /// TLS settings for an `https://` URL.
    #[serde(default)]
    tls: CheckTlsArgs,
}

impl Config {
    /// Reads the file.
    pub fn load(path: &Path) -> Result<Self, CommandError> {
        let mut config = Self::parse(&text::read_file_or_stdin(Some(path))?)
            .map_err(|why| CommandError::Usage(format!("{}: {why}", path.display())))?;
        for warning in in_effect::unexpanded_paths(&mut config.in_effect) {
            eprintln!("warning: {}: {warning}", path.display());
        }
        Ok(config)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut config: Self = toml_file::parse(text, &USER_TABLES)?;
        config.in_effect = toml_file::parse(text, &USER_TABLES)?;
        config.fixed = FixedSettings::of(&config.in_effect);
        in_effect::hide_secrets(&mut config.in_effect);
        for (name, time) in [("session_timeout", config.session_timeout), ("drain", config.drain)] {
            config.in_effect.insert(name.to_owned(), humantime::format_duration(time).to_string().into());
        }
        let Self { service, resource, shim, replica, hold, .. } = &config;
        if let Some(offline) = &config.offline {
            offline.check(config.http.is_some())?;
        } else if service.is_empty()
            && resource.is_empty()
            && shim.is_empty()
            && replica.is_empty()
            && hold.is_empty()
            && config.monitor.is_none()
        {
            return Err(
                "it names no [[service]], [[resource]], [[shim]], [[replica]], [[hold]], [monitor] or [offline]".into(),
            );
        }
        if let Some(http) = config.http.filter(|http| !http.ip().is_loopback()) {
            return Err(format!("http = \"{http}\" is not a loopback address; anybody could report there"));
        }
        if config.journal.is_some() && config.resource.is_empty() {
            return Err("[journal] needs the databases, each as a [[resource]]".into());
        }
        let mut names = BTreeSet::new();
        for service in &config.service {
            let Service { name, instance, .. } = service;
            if !names.insert((name, instance)) {
                return Err(format!("{name}/{instance} is there twice"));
            }
            service.checks(&config.resource).map_err(|error| format!("{name}/{instance}: {error}"))?;
        }
        Ok(config)
    }
}

/// The databases that an agent's file names, and the prefix for the decisions of their transactions.
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only `oarlock atomic` asks"))]
pub fn resources(path: &Path) -> Result<(Option<String>, Vec<Resource>), CommandError> {
    let config = Config::load(path)?;
    Ok((config.atomic_root, config.resource))
}

impl Service {
    pub fn record(&self) -> Instance {
        let plain = Instance::new(self.address.clone(), self.port);
        Instance {
            ports: self.ports.clone(),
            zone: self.zone.clone(),
            weight: self.weight.unwrap_or(plain.weight),
            tags: self.tags.clone(),
            metadata: self.metadata.clone(),
            ..plain
        }
    }

    pub fn checks(&self, resources: &[Resource]) -> Result<Vec<Check>, CommandError> {
        self.check.iter().map(|check| check.check(resources)).collect()
    }
}

impl CheckOf {
    fn check(&self, resources: &[Resource]) -> Result<Check, CommandError> {
        let service = self.grpc_service.clone();
        let kinds: Vec<Check> = [
            self.http.clone().map(Check::http),
            self.actuator.clone().map(Check::actuator),
            self.resource.as_ref().map(|name| resource_check(resources, name)).transpose()?,
            self.tcp.clone().map(Check::tcp),
            self.grpc.clone().map(|url| Check::grpc_service(url, service)),
            self.ttl.map(Check::ttl),
            self.command.clone().map(Check::command),
        ]
        .into_iter()
        .flatten()
        .collect();
        let one = <[Check; 1]>::try_from(kinds).map_err(|kinds| {
            let count = kinds.len();
            CommandError::Usage(format!(
                "a check is exactly one of http, actuator, resource, tcp, grpc, ttl, command, not {count}"
            ))
        });
        let [mut check] = one?;
        if let Some(every) = self.every {
            check = check.every(every);
        }
        if let Some(timeout) = self.timeout {
            check = check.timeout(timeout);
        }
        if let Some(failures) = self.failures {
            check = check.failures(failures);
        }
        if let Some(successes) = self.successes {
            check = check.successes(successes);
        }
        self.tls.apply_to(check)
    }
}

const fn ten_seconds() -> Duration {
    Duration::from_secs(10)
}

const fn two_seconds() -> Duration {
    Duration::from_secs(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: &str = r#"
        http = "127.0.0.1:7878"
        drain = "0s"

        [[service]]
        name = "web"
        instance = "7"
        address = "10.0.0.7"
        port = 8080
        zone = "a"
        tags = ["v2"]
        metadata = { version = "2" }
        remove_after = "5m"
        [[service.check]]
        http = "http://127.0.0.1:8080/healthz"
        every = "2s"
        failures = 3
        [[service.check]]
        ttl = "10s"
        [[service.check]]
        grpc = "https://127.0.0.1:50051"
        tls = { cacert = "ca.crt", server_name = "web.example" }

        [[service]]
        name = "mail"
        instance = "1"
        address = "10.0.0.7"
    "#;

    #[test]
    fn a_full_file_is_understood() {
        let config = Config::parse(FULL).expect("well-formed");
        assert_eq!((config.service.len(), config.session_timeout), (2, ten_seconds()));
        let web = &config.service[0];
        assert_eq!((web.record().weight, web.record().authority().as_str()), (100, "10.0.0.7:8080"));
        let http = Check::http("http://127.0.0.1:8080/healthz").every(two_seconds()).failures(3);
        let grpc = Check::grpc("https://127.0.0.1:50051").authorities("ca.crt").server_name("web.example");
        assert_eq!(web.checks(&[]).expect("checked"), [http, Check::ttl(ten_seconds()), grpc]);
        assert_eq!(web.remove_after, Some(Duration::from_secs(300)));
    }

    #[test]
    fn values_are_read_with_and_without_quotes() {
        let same = FULL.replace("port = 8080", "port = \"8080\"").replace("[\"v2\"]", "\"v2\"");
        let same = same.replace("every = \"2s\"", "every = 2").replace("failures = 3", "failures = \"3\"");
        let (one, other) = (Config::parse(FULL).expect("valid"), Config::parse(&same).expect("valid"));
        let (one, other) = (&one.service[0], &other.service[0]);
        assert_eq!(one.record(), other.record());
        assert_eq!(one.checks(&[]).expect("valid"), other.checks(&[]).expect("valid"));
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (from, to, named) in [
            ("port = 8080", "prot = 8080", "prot"),
            ("127.0.0.1:7878", "0.0.0.0:7878", "loopback"),
            ("\"2s\"", "\"soon\"", "soon"),
            ("ttl = \"10s\"", "failures = 2", "exactly one"),
            ("cacert = \"ca.crt\"", "cert = \"web.crt\"", "cert_key"),
            (
                "name = \"mail\"\n        instance = \"1\"",
                "name = \"web\"\n        instance = \"7\"",
                "twice",
            ),
        ] {
            let text = FULL.replace(from, to);
            assert_ne!(text, FULL);
            let why = Config::parse(&text).expect_err(to);
            assert!(why.contains(named), "{to}: {why}");
        }
        assert!(Config::parse("service = []").expect_err("empty").contains("no [[service]]"));
    }

    #[test]
    fn a_shim_is_enough_and_has_the_flags_of_its_command() {
        let bank = r#"
            [[shim]]
            name = "bank"
            listen = ":8080"
            backend = "http://127.0.0.1:9000"
            callers = ["shop=2of3"]
            routes = ["POST /search=repeat"]
            reply_timeout = 5
        "#;
        let config = Config::parse(bank).expect("well-formed");
        let args = config.shim[0].args().expect("well-formed");
        assert_eq!((&*args.listen, args.callers.len(), args.routes.len()), ("0.0.0.0:8080", 1, 1));
        assert_eq!(args.reply_timeout, Duration::from_secs(5));
        for (from, to, named) in
            [("2of3", "1of3", "half"), (":8080", "8080", "HOST:PORT"), ("=repeat", "=twice", "none of")]
        {
            let config = Config::parse(&bank.replace(from, to)).expect("looked at later");
            assert!(config.shim[0].args().expect_err(to).contains(named));
        }
    }

    #[test]
    fn a_replica_names_its_program_and_the_services_that_it_calls() {
        let shop = r#"
            [[replica]]
            name = "shop"
            program = "http://127.0.0.1:9100"
            handlers = "checkout"
            listen = ":7000"
            backends.bank.shim = "http://127.0.0.1:8080"
        "#;
        let config = Config::parse(shop).expect("well-formed");
        assert_eq!(config.replica[0].check(), Ok(()));
        let more = r#"
            version = 2
            earlier_programs.1 = "https://127.0.0.1:9101"
            program_timeout = "5s"
            program_tls.insecure_skip_tls_verify = true
            backends.post = { plain = "https://post", reply_timeout = 5, unknown = "wait", title_case_headers = true }
        "#;
        let config = Config::parse(&format!("{shop}{more}")).expect("well-formed");
        assert_eq!(config.replica[0].check(), Ok(()));
        for (from, to, named) in [
            ("\"checkout\"", "[]", "no handlers"),
            (":7000", "7000", "HOST:PORT"),
            ("http://127.0.0.1:8080", "127.0.0.1:8080", "bank"),
            ("http://127.0.0.1:9100", "ftp://shop", "program"),
            (
                "bank.shim",
                "bank.reply_timeout = \"5s\"\n            backends.shop.shim",
                "shim, idempotent and plain",
            ),
            (
                "listen =",
                "earlier_programs.1 = \"http://127.0.0.1:9101\"\n            listen =",
                "must name versions below 1",
            ),
            (
                "listen =",
                "listen_tls = { cert = \"/nowhere/a.crt\", key = \"b\" }\n            listen =",
                "/nowhere/a.crt",
            ),
            ("listen =", "program_tls.cert = \"a\"\n            listen =", "its key"),
        ] {
            let config = Config::parse(&shop.replace(from, to)).expect("looked at later");
            assert!(config.replica[0].check().expect_err(to).contains(named));
        }
    }

    #[test]
    fn a_database_is_enough_and_its_password_is_not_told() {
        let bank = "atomic_root = \"/atomic/shop\"\n[[resource]]\nname = \"bank\"\nurl = \"postgres://app:secret@db\"";
        let config = Config::parse(bank).expect("well-formed");
        assert_eq!((&*config.resource[0].name, config.service.len()), ("bank", 0));
        assert_eq!(config.atomic_deadline, None);
        let slow = Config::parse(&format!("atomic_deadline = \"1m\"\n{bank}")).expect("well-formed");
        assert_eq!(slow.atomic_deadline, Some(Duration::from_secs(60)));
        assert!(!format!("{config:?}").contains("secret"));
        let why = Config::parse(&bank.replace("url", "uri")).expect_err("misspelt");
        assert!(why.contains("line 4") && why.contains("uri") && !why.contains("secret"), "{why}");
    }
    #[test]
    fn an_outbox_names_its_database_and_shows_no_secret() {
        let bank = r#"
            [[resource]]
            name = "bank"
            url = "postgres://app@db/bank"
            [[outbox]]
            resource = "bank"
            to = "http://me:secret@127.0.0.1:9100/"
            headers = { Authorization = "secret" }
            patience = "5s"
        "#;
        let config = Config::parse(bank).expect("well-formed");
        assert_eq!(
            (&*config.outbox[0].resource, config.outbox[0].patience),
            ("bank", Some(Duration::from_secs(5)))
        );
        assert!(!format!("{config:?}").contains("secret"));
        assert!(
            Config::parse(&bank.replace("patience", "patient")).expect_err("misspelt").contains("patient")
        );
    }
}
