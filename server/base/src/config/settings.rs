//! List of all settings, which the command line, the environment and the settings file share. Settings that etcd also
//! has are named as in etcd.
//!
//! The headings in brackets and the comments are the text of `oarlockd --help`, from which the tests of `e2e_manual`
//! generate the tables of `docs/settings.md`.

use super::joiner::Hidden;
use super::units;
use clap::Args;

macro_rules! settings {
    ($([$heading:literal] $($(#[$doc:meta])* $name:ident: $kind:ty, $value:literal;)*)*) => {
        /// What was set, before defaults and checks. Lists are separated by commas.
        #[derive(Args, Clone, Debug, Default)]
        pub struct Settings {
            $($(
                $(#[$doc])*
                #[arg(long, value_name = $value, help_heading = $heading)]
                pub $name: Option<$kind>,
            )*)*
        }
    };
}

settings! {
    ["The member and its addresses"]
    /// Name of this member, as in --initial-cluster [default: default]
    name: String, "NAME";
    /// Data directory [default: NAME.oarlock]
    data_dir: String, "DIR";
    /// Addresses to listen on for clients. `0.0.0.0` includes IPv6, unless you list an IPv6 address with that port
    /// [default: http://localhost:2379]
    listen_client_urls: String, "URLS";
    /// Addresses at which clients reach this member [default: the listening addresses]
    advertise_client_urls: String, "URLS";
    /// Addresses to listen on for other members [default: http://localhost:2380]
    listen_peer_urls: String, "URLS";
    /// Addresses at which other members reach this one [default: the listening addresses]
    initial_advertise_peer_urls: String, "URLS";
    /// Further addresses that serve only metrics and health checks
    listen_metrics_urls: String, "URLS";
    /// Further addresses for clients
    listen_client_http_urls: String, "URLS";
    /// Origins of web pages that may call this member; `*` for all [default: its own]
    cors: String, "ORIGINS";
    /// All host names and addresses under which HTTP/1.1 clients may call this member [default: *]
    host_whitelist: String, "HOSTS";
    /// Web console: `read`, `write` or `off`. `auto` offers actions only while authentication is on [default: auto]
    console: String, "auto|read|write|off";
    /// Cluster's name in the console [default: its id]
    console_title: String, "NAME";
    /// Origins under which a proxy without TLS serves the console
    console_origins: String, "ORIGINS";
    /// Idle seconds after which a console login ends [default: 43200]
    #[arg(value_parser = units::seconds)]
    console_login_ttl: u64, "SECONDS";
    /// Networks of proxies that use the PROXY protocol, such as `10.0.0.0/8`
    proxy_protocol_from: String, "NETWORKS";
    /// Listen with `SO_REUSEPORT` [default: false]
    socket_reuse_port: bool, "true|false";

    ["Start or join a cluster"]
    /// Initial members of a new cluster: `NAME=PEER-URL,...` [default: this member alone]
    initial_cluster: String, "NAME=URL,...";
    /// `existing` after `oarlock member add` [default: new]
    initial_cluster_state: String, "STATE";
    /// Name that distinguishes clusters with the same addresses [default: oarlock-cluster]
    initial_cluster_token: String, "TOKEN";
    /// Client URL of a cluster to join without a join token
    join: String, "URL";
    /// File with a join token from `oarlock member invite`. With --initial-cluster, it may be missing
    join_token_file: String, "FILE";
    /// The join token itself. Prefer `OARLOCK_JOIN_TOKEN`, because other users can see flags
    #[arg(hide_env_values = true)]
    join_token: Hidden, "LINE";
    /// Bootstrap only after all initial members have answered [default: false]
    wait_for_all_members: bool, "true|false";
    /// Continue alone with this member's data, after the majority is lost for good. Only the first start with it counts
    /// [default: false]
    force_new_cluster: bool, "true|false";
    /// With --force-new-cluster: grace period in which no lock or shard is granted [default: what known holders need,
    /// at most 5m]
    recover_pause: String, "TIME";
    /// With --force-new-cluster: last epoch (timeline) that any cluster with this data has used
    recover_above: u64, "TIMELINE";
    /// With TLS, hosts of new members whose addition this member has missed
    admit_peer: String, "HOSTS";
    /// User for --join
    #[arg(hide_env_values = true)]
    user: Hidden, "NAME[:PASSWORD]";
    /// Password for --join; other users can see flags
    #[arg(hide_env_values = true)]
    password: Hidden, "PASSWORD";
    /// File with that password
    password_file: String, "FILE";
    /// Login token for --join
    #[arg(hide_env_values = true)]
    auth_jwt_token: Hidden, "TOKEN";
    /// File with that token
    token_file: String, "FILE";

    ["Timeouts and replication"]
    /// Milliseconds between the leader's heartbeats; 10 to 10,000 [default: 100]
    #[arg(value_parser = units::milliseconds)]
    heartbeat_interval: u64, "MS";
    /// Milliseconds without a leader before an election; from five heartbeats to 50,000 [default: 1000]
    #[arg(value_parser = units::milliseconds)]
    election_timeout: u64, "MS";
    /// Log entries kept for slow members, up to 256 MiB. A member that misses more gets a snapshot [default: 100000]
    snapshot_count: u64, "ENTRIES";
    /// Log kept for an unreachable site [default: a quarter of the disk, at most 4 GiB]
    #[arg(value_parser = units::bytes)]
    site_log_bytes: u64, "BYTES";
    /// Bytes per second for sending a snapshot; 0 for no limit [default: 104857600]
    #[arg(value_parser = units::bytes)]
    snapshot_rate_limit: u64, "BYTES";

    ["History and disk"]
    /// History to keep: a time, where a bare number means hours, or a number of revisions. 0 keeps everything [default:
    /// 0]
    auto_compaction_retention: String, "AMOUNT";
    /// `periodic`, `revision` or `off` [default: periodic, given a retention]
    auto_compaction_mode: String, "MODE";
    /// Shorten the retention if a majority is short of space [default: true]
    early_compaction: bool, "true|false";
    /// Size of the data above which only requests that free space are accepted; 0 for no limit [default: 0]
    #[arg(value_parser = units::signed_bytes)]
    quota_backend_bytes: i64, "BYTES";
    /// Free space below which only requests that free space are accepted [default: half of the disk, at most 256 MiB]
    #[arg(value_parser = units::bytes)]
    reserve_disk_bytes: u64, "BYTES";
    /// Time between checks of all data for damage; at least 10s [default: 24h]
    scrub_interval: String, "TIME";
    /// Size of one file of the Raft log [default: 16 MiB, less on disks below 512 MiB]
    #[arg(value_parser = units::bytes)]
    log_segment_bytes: u64, "BYTES";

    ["Requests, memory and threads"]
    /// Size of the largest request [default: 1572864]
    #[arg(value_parser = units::bytes)]
    max_request_bytes: u64, "BYTES";
    /// Operations in one branch, and conditions, of an etcd transaction; at most 1,024 [default: 128]
    max_txn_ops: u64, "COUNT";
    /// Interval of an idle watch's progress notifications [default: 10m]
    #[arg(alias = "experimental-watch-progress-notify-interval")]
    watch_progress_notify_interval: String, "TIME";
    /// Requests per second of each user, or anonymous address; 0 for no limit [default: 0]
    request_rate_limit: u32, "COUNT";
    /// Concurrent requests on one connection [default: 65536]
    max_concurrent_streams: u32, "COUNT";
    /// Client connections [default: 50000]
    max_connections: u64, "COUNT";
    /// Memory that this member may use [default: its container's or service's limit, or all memory]
    #[arg(value_parser = units::bytes)]
    memory_limit_bytes: u64, "BYTES";
    /// Cache for the data on disk [default: 64 MiB, less below 1 GiB of memory]
    #[arg(value_parser = units::bytes)]
    cache_bytes: u64, "BYTES";
    /// Write buffer, doubled during a flush. More means fewer flushes, and a longer replay after a crash [default: 16
    /// MiB, less below 512 MiB of memory]
    #[arg(value_parser = units::bytes)]
    overlay_bytes: u64, "BYTES";
    /// Memory for the unread events of all watches [default: 67108864]
    #[arg(value_parser = units::bytes)]
    watch_buffer_bytes: u64, "BYTES";
    /// Threads for requests and sockets: one (`compact`) or several (`spread`). `auto` is `compact` on up to two cores
    /// [default: auto]
    runtime: String, "KIND";

    ["Logging"]
    /// `debug`, `info`, `warn` or `error` [default: info]
    log_level: String, "LEVEL";
    /// `text` or `json`, on standard error [default: text]
    log_format: String, "FORMAT";
    /// File for the audit log; `-` for standard error
    audit_log: String, "FILE";
    /// Also audit reads and writes of keys with this prefix; repeatable. Empty means all
    audit_keys: String, "PREFIX";
    /// The same for znodes; `/` means all
    audit_znodes: String, "PREFIX";

    ["Compatibility with etcd"]
    /// Version reported to etcd's clients [default: 3.6.14]
    emulated_etcd_version: String, "VERSION";
    /// Ignored
    metrics: String, "KIND";
    /// Ignored
    logger: String, "NAME";
    /// Ignored
    log_outputs: String, "OUTPUTS";

    ["Authentication"]
    /// Kind of login tokens: `simple`, or `jwt,sign-method=...,pub-key=...,priv-key=...,ttl=...` [default: simple]
    auth_token: String, "KIND";
    /// Idle seconds after which a simple token expires [default: 300]
    #[arg(value_parser = units::seconds)]
    auth_token_ttl: u64, "SECONDS";
    /// Seconds after which it expires even in use. A longer --auth-token-ttl raises the default [default: 86400]
    #[arg(value_parser = units::seconds)]
    auth_token_lifetime: u64, "SECONDS";
    /// Cost of a password check, from 4 to 31 [default: 10]
    bcrypt_cost: u32, "COST";

    ["TLS"]
    /// Certificate chain shown to clients
    cert_file: String, "FILE";
    /// Its private key
    key_file: String, "FILE";
    /// Require client certificates; the common name logs the client in [default: false]
    client_cert_auth: bool, "true|false";
    /// Require client certificates of these CAs
    trusted_ca_file: String, "FILE";
    /// Certificate for --join [default: --cert-file]
    client_cert_file: String, "FILE";
    /// Its private key [default: --key-file]
    client_key_file: String, "FILE";
    /// Revoked client certificates (PEM or DER)
    client_crl_file: String, "FILE";
    /// Accept only client certificates for these hosts
    client_cert_allowed_hostname: String, "HOSTS";
    /// Show clients a self-signed certificate, which proves nothing [default: false]
    auto_tls: bool, "true|false";
    /// Certificate shown to other members
    peer_cert_file: String, "FILE";
    /// Its private key
    peer_key_file: String, "FILE";
    /// Require member certificates [default: false]
    peer_client_cert_auth: bool, "true|false";
    /// Require member certificates of these CAs
    peer_trusted_ca_file: String, "FILE";
    /// Certificate for connections to other members [default: --peer-cert-file]
    peer_client_cert_file: String, "FILE";
    /// Its private key [default: --peer-key-file]
    peer_client_key_file: String, "FILE";
    /// Revoked member certificates (PEM or DER)
    peer_crl_file: String, "FILE";
    /// Accept only member certificates with these common names
    peer_cert_allowed_cn: String, "NAMES";
    /// Accept only member certificates for these hosts
    peer_cert_allowed_hostname: String, "HOSTS";
    /// Use self-signed member certificates; whoever reaches the port can read all data [default: false]
    peer_auto_tls: bool, "true|false";
    /// `allow` also accepts clear text, while you move to TLS [default: `require` at `https://` addresses]
    peer_tls: String, "KIND";
    /// Years for which a self-signed certificate is valid [default: 1]
    self_signed_cert_validity: u32, "YEARS";
    /// Cipher suites of TLS 1.2, by Go's names [default: all safe ones]
    cipher_suites: String, "SUITES";
    /// Oldest TLS version [default: TLS1.2]
    tls_min_version: String, "VERSION";
    /// Newest TLS version [default: TLS1.3]
    tls_max_version: String, "VERSION";

    ["DNS"]
    /// Addresses to listen on, as `HOST:PORT`. Without them, DNS is off
    dns_listen: String, "HOST:PORT,...";
    /// Domain [default: oarlock.]
    dns_domain: String, "DOMAIN";
    /// TTL of the records [default: 5s]
    dns_ttl: String, "TIME";
    /// A member whose data is older answers SERVFAIL; at least 5s
    dns_max_age: String, "TIME";
    /// Zone whose instances come first, if the query names none
    dns_zone: String, "ZONE";
    /// Records in one response [default: 32]
    dns_max_answers: u32, "COUNT";
    /// Return all instances if fewer than this percentage is healthy, except for services switched with `name point`
    /// [default: 0]
    dns_panic_threshold: u32, "PERCENT";
    /// Answer everybody, even while authentication is on [default: false]
    dns_anonymous: bool, "true|false";

    ["ZooKeeper"]
    /// Addresses for ZooKeeper clients, as `HOST:PORT`. They count towards --max-connections
    zookeeper_listen: String, "HOST:PORT,...";
    /// The same with TLS, and the client port's certificates
    zookeeper_secure_listen: String, "HOST:PORT,...";
    /// Shortest session timeout; a bare number is milliseconds [default: 4s]
    #[arg(value_parser = units::milliseconds)]
    zookeeper_min_session_timeout: u64, "TIME";
    /// Longest session timeout [default: 40s]
    #[arg(value_parser = units::milliseconds)]
    zookeeper_max_session_timeout: u64, "TIME";
    /// Largest request (`jute.maxbuffer`); at most 10 MiB [default: 1048575]
    #[arg(value_parser = units::bytes)]
    zookeeper_max_request_bytes: u64, "BYTES";
    /// Four-letter words besides `srvr`. `*` adds `cons`, `dump`, `wchs` and `wchc` [default:
    /// ruok,isro,stat,mntr,conf,envi]
    zookeeper_4lw_whitelist: String, "WORDS";
    /// With authentication on, user of clients without a certificate [default: they are refused]
    zookeeper_user: String, "NAME";
    /// File with `super:DIGEST` (`superDigest`). This login passes every ACL
    zookeeper_super_digest_file: String, "FILE";
    /// File with lines `NAME:PASSWORD`, for SASL DIGEST-MD5
    zookeeper_sasl_users_file: String, "FILE";
    /// Keytab for Kerberos, read at each login
    zookeeper_keytab: String, "FILE";
    /// This member's principal [default: the keytab's first]
    zookeeper_kerberos_principal: String, "NAME";
    /// Realm of the rule `DEFAULT` [default: the principal's]
    zookeeper_kerberos_realm: String, "REALM";
    /// Parts to remove from clients' principals: `host`, `realm`
    zookeeper_kerberos_remove: String, "host,realm";
    /// ZooKeeper's `auth_to_local` [default: DEFAULT]
    zookeeper_kerberos_rules: String, "RULES";
    /// Schemes of which a client needs one: `sasl`, `x509`, `ip`, or `digest`, which accepts any password
    zookeeper_require_login: String, "SCHEMES";
    /// Keep clients whose SASL login fails [default: false]
    zookeeper_allow_failed_sasl: bool, "true|false";
    /// `SHA-1`, `SHA-256`, `SHA-384` or `SHA-512` [default: SHA-1]
    zookeeper_digest_algorithm: String, "NAME";
    /// `all` ignores ACLs; `exists` only for `exists` and watches, like ZooKeeper before 3.8.4 and 3.9.2 [default:
    /// none]
    zookeeper_skip_acl: String, "all|exists|none";
    /// The SASL user `super` matches every `sasl` entry [default: false]
    zookeeper_sasl_super: bool, "true|false";
    /// SASL users that pass every ACL
    zookeeper_sasl_super_users: String, "NAME,...";
    /// Subject of a certificate that passes every ACL
    zookeeper_x509_super_user: String, "SUBJECT";
}

impl Settings {
    /// Returns remarks about settings that are accepted but have no effect.
    pub(super) fn without_effect(&self) -> Vec<String> {
        let is_usual = |outputs: &&String| matches!(outputs.as_str(), "default" | "stderr");
        let given = [
            (self.logger.is_some(), "--logger changes nothing: there is one logger"),
            (
                self.log_outputs.as_ref().is_some_and(|outputs| !is_usual(&outputs)),
                "--log-outputs changes nothing: the log goes to standard error",
            ),
            (self.metrics.is_some(), "--metrics changes nothing: all are served"),
        ];
        given.into_iter().filter(|(given, _)| *given).map(|(_, what)| what.to_owned()).collect()
    }
}
