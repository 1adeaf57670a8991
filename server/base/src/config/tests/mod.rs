//! Tests of the settings as operators write them.

mod invitations;
mod zookeeper;

use super::*;

fn load(args: &[&str]) -> Result<Config, ConfigError> {
    load_in(&[], args)
}

/// Loads the settings with exactly these environment variables.
fn load_in(variables: &[(&str, &str)], args: &[&str]) -> Result<Config, ConfigError> {
    let args = std::iter::once("oarlockd").chain(args.iter().copied());
    let variables = variables.iter().map(|(name, value)| (OsString::from(name), OsString::from(value)));
    Config::read(args.map(OsString::from), variables, |dir| dir.join("member/marker.json").exists())
}

/// Creates a file with this text. Returns its directory, which is deleted when dropped, and its path.
fn file(name: &str, text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().expect("temporary directory");
    let path = dir.path().join(name);
    std::fs::write(&path, text).expect("written");
    (dir, path.to_str().expect("plain path").to_owned())
}

#[test]
fn nothing_set_is_a_member_alone_on_loopback() {
    let config = load(&[]).expect("defaults are good");
    assert_eq!(config.name, "default");
    assert_eq!(config.data_dir, PathBuf::from("default.oarlock"));
    assert_eq!(config.timing, Timing { heartbeat_ms: 100, election_ms: 1000 });
    assert_eq!(config.timing.election_ticks(), 10);
    assert_eq!(texts(&config.addresses.advertise_peer), ["http://localhost:2380"]);
}

#[test]
fn an_etcd_command_line_starts_a_member() {
    let config = load(&[
        "--name",
        "n1",
        "--data-dir",
        "/tmp/n1",
        "--listen-client-urls",
        "http://127.0.0.1:2379",
        "--advertise-client-urls",
        "http://127.0.0.1:2379",
        "--listen-peer-urls",
        "http://127.0.0.1:2380",
        "--initial-advertise-peer-urls",
        "http://127.0.0.1:2380",
        "--initial-cluster",
        "n1=http://127.0.0.1:2380,n2=http://127.0.0.2:2380",
        "--initial-cluster-token",
        "t",
        "--initial-cluster-state",
        "new",
        "--quota-backend-bytes",
        "8589934592",
        "--logger",
        "zap",
        "--auto-compaction-retention",
        "1",
    ])
    .expect("good");
    let ClusterStart::New { members, .. } = config.start else { panic!("not new") };
    assert_eq!(members.len(), 2);
    assert_eq!(config.remarks, ["--logger changes nothing: there is one logger"]);
}

#[test]
fn a_flag_wins_over_the_file_and_the_file_over_the_default() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let path = dir.path().join("oarlock.toml");
    std::fs::write(&path, "name = \"filed\"\nheartbeat-interval = 50\nelection-timeout = 700\n")
        .expect("written");
    let path = path.to_str().expect("plain path");
    let config = load(&["--config-file", path, "--election-timeout", "900"]).expect("good");
    assert_eq!(config.name, "filed");
    assert_eq!(config.timing, Timing { heartbeat_ms: 50, election_ms: 900 });
}

#[test]
fn a_file_with_a_misspelt_name_is_refused() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let path = dir.path().join("oarlock.toml");
    std::fs::write(&path, "heartbeat-intervall = 50\n").expect("written");
    let error = load(&["--config-file", path.to_str().expect("plain path")]).expect_err("misspelt");
    assert!(error.to_string().contains("heartbeat-intervall"), "{error}");
    let error = load(&["--config-file", "/nonexistent.toml"]).expect_err("absent");
    assert!(error.to_string().contains("cannot read"), "{error}");
}

#[test]
fn values_out_of_range_say_which_and_why() {
    for (args, why) in [
        (["--election-timeout", "300"], "five times"),
        (["--heartbeat-interval", "1"], "between 10"),
        (["--runtime", "magic"], "compact, spread or auto"),
        (["--log-format", "xml"], "text or json"),
        (["--log-level", "loud"], "debug, info"),
        (["--name", "a=b"], "nor contain"),
        (["--max-txn-ops", "0"], "between 1"),
        (["--listen-peer-urls", "https://a:1"], "needs --peer-cert-file"),
        (["--listen-peer-urls", "http://localhost:2379"], "a port each"),
    ] {
        let error = load(&args).expect_err(args[1]).to_string();
        assert!(error.contains(why), "{args:?}: {error}");
    }
}

#[test]
fn flags_are_taken_as_programs_in_go_take_them() {
    let config =
        load(&["-name=a", "--name", "b", "-election-timeout", "900", "--dns-anonymous"]).expect("good");
    assert_eq!((config.name.as_str(), config.timing.election_ms, config.dns.anonymous), ("b", 900, true));
    assert!(!load(&["--dns-anonymous", "false"]).expect("good").dns.anonymous);
    assert_eq!(load(&["--quota-backend-bytes", "-1"]).expect("good").emulation.quota_bytes, None);
    for (args, why) in [
        (&["--nam", "a"][..], "unexpected argument '--nam'"),
        (&["--name"], "value is required"),
        (&["--name", "--data-dir", "/x"], "value is required"),
        (&["start"], "unexpected argument 'start'"),
        (&["--wal-dir", "/fast"], "--wal-dir: the log lies in the data directory"),
        (&["--cert-file=/pki/a.crt"], "--key-file is missing"),
    ] {
        let error = load(args).expect_err(why).to_string();
        assert!(error.contains(why), "{args:?}: {error}");
    }
    let help = load(&["-help"]).expect_err("help is shown").to_string();
    assert!(help.contains("--data-dir <DIR>") && help.contains("OARLOCK_DATA_DIR"), "{help}");
}

#[test]
fn the_line_of_kubeadm_starts_a_member() {
    let config = load(&[
        "--advertise-client-urls=http://10.0.0.7:2379",
        "--data-dir=/var/lib/etcd",
        "--feature-gates=InitialCorruptCheck=true",
        "--initial-advertise-peer-urls=http://10.0.0.7:2380",
        "--initial-cluster=cp1=http://10.0.0.7:2380",
        "--listen-client-urls=http://127.0.0.1:2379,http://10.0.0.7:2379",
        "--listen-metrics-urls=http://127.0.0.1:2381",
        "--listen-peer-urls=http://10.0.0.7:2380",
        "--name=cp1",
        "--snapshot-count=10000",
        "--watch-progress-notify-interval=5s",
    ])
    .expect("good");
    assert_eq!(texts(&config.addresses.listen_metrics), ["http://127.0.0.1:2381"]);
    assert_eq!((config.emulation.watch_progress_ms, config.bounds.catch_up_entries), (5_000, 10_000));
    assert!(
        config.remarks.len() == 1 && config.remarks[0].starts_with("--feature-gates"),
        "{:?}",
        config.remarks
    );
}

#[test]
fn the_service_of_milvus_starts_a_member() {
    let variables = [
        ("ETCD_AUTO_COMPACTION_MODE", "revision"),
        ("ETCD_AUTO_COMPACTION_RETENTION", "1000"),
        ("ETCD_QUOTA_BACKEND_BYTES", "4294967296"),
        ("ETCD_SNAPSHOT_COUNT", "50000"),
    ];
    let line = "-advertise-client-urls=http://127.0.0.1:2379 -listen-client-urls http://0.0.0.0:2379 --data-dir /etcd";
    let config = load_in(&variables, &line.split(' ').collect::<Vec<_>>()).expect("good");
    assert_eq!(config.compaction, AutoCompaction::Revisions(1000));
    assert_eq!((config.emulation.quota_bytes, config.bounds.catch_up_entries), (Some(4 << 30), 50_000));
    assert_eq!((config.remarks.len(), config.data_dir), (0, PathBuf::from("/etcd")));
}

#[test]
fn the_environment_of_bitnamis_image_starts_a_member() {
    let mut variables = vec![
        ("ETCD_BASE_DIR", "/opt/bitnami/etcd"),
        ("ETCD_ON_K8S", "no"),
        ("ETCD_ROOT_PASSWORD", ""),
        ("ETCD_DATA_DIR", "/bitnami/etcd/data"),
        ("ETCD_NAME", ""),
        ("ETCD_LOG_LEVEL", "info"),
        ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"),
        ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2379"),
        ("ETCD_INITIAL_CLUSTER", ""),
        ("ETCD_AUTO_TLS", "false"),
        ("ETCD_CERT_FILE", ""),
        ("ETCD_CLIENT_CERT_AUTH", "false"),
    ];
    let config = load_in(&variables, &[]).expect("good");
    assert_eq!(config.data_dir, PathBuf::from("/bitnami/etcd/data"));
    assert_eq!(config.remarks, ["no setting of etcd has this name: ETCD_BASE_DIR, ETCD_ON_K8S"]);
    variables.push(("ETCD_ROOT_PASSWORD", "secret"));
    let remarks = load_in(&variables, &[]).expect("good").remarks;
    assert!(remarks[0].contains("auth enable") && !remarks.concat().contains("secret"), "{remarks:?}");
}

/// The settings in the sample file that comes with etcd.
const SAMPLE: &str = "
name: 'default'
data-dir:
wal-dir:
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379
max-wals: 5
cors:
initial-advertise-peer-urls: http://localhost:2380
advertise-client-urls: http://localhost:2379
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
initial-cluster:
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-pprof: true
client-transport-security: {cert-file: , key-file: , client-cert-auth: false, trusted-ca-file: , auto-tls: false}
peer-transport-security: {cert-file: , client-cert-auth: false, allowed-cn: , allowed-hostname: }
self-signed-cert-validity: 1
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: \"1\"
cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
";

#[test]
fn etcds_sample_file_starts_a_member() {
    let (_dir, path) = file("etcd.conf.yml", SAMPLE);
    let config = load_in(&[("ETCD_CONFIG_FILE", &path)], &["--name", "flag"]).expect("good");
    assert_eq!((config.name.as_str(), config.logging.level), ("flag", slog::Level::Debug));
    assert_eq!(config.compaction, AutoCompaction::Periodic(std::time::Duration::from_secs(3600)));
    let about = |name: &str| config.remarks.iter().any(|remark| remark.starts_with(name));
    assert!(about("max-wals in ") && about("--logger ") && !about("cert-file"), "{:?}", config.remarks);
}

#[test]
fn variables_are_read_as_people_leave_them() {
    let variables = [
        ("ETCD_NAME", "weak"),
        ("OARLOCK_NAME", "\"quoted\"\r"),
        ("OARLOCK_ELECTION_TIMEOUT", " 900 "),
        ("OARLOCK_INITIAL_CLUSTER", ""),
        ("OARLOCK_DATADIR", "/srv"),
        ("OARLOCK_ENDPOINTS", "http://127.0.0.1:2379"),
        ("OARLOCK_SERVICE_HOST", "10.0.0.1"),
        ("OARLOCK_SERVICE_PORT_CLIENT", "2379"),
        ("OARLOCK_PORT", "tcp://10.0.0.1:2379"),
        ("OARLOCK_PORT_2379_TCP_ADDR", "10.0.0.1"),
        ("OARLOCK_CLIENT_PORT_2379_TCP", "tcp://10.0.0.1:2379"),
        ("ETCD_PORT_2379_TCP_PROTO", "tcp"),
    ];
    let config = load_in(&variables, &[]).expect("good");
    assert_eq!((config.name.as_str(), config.timing.election_ms), ("quoted", 900));
    let expected =
        "OARLOCK_DATADIR changes nothing: there is no such setting; did you mean OARLOCK_DATA_DIR?";
    assert_eq!(config.remarks, [expected]);
    let error = load_in(&[("OARLOCK_ELECTION_TIMEOUT", "soon")], &[]).expect_err("no number").to_string();
    assert!(error.starts_with("OARLOCK_ELECTION_TIMEOUT: invalid value 'soon'"), "{error}");
}

#[test]
fn a_home_that_no_shell_saw_is_the_home() {
    let home = std::env::var("HOME").expect("tests have a home");
    let (_dir, path) = file("oarlock.toml", "data-dir = \"~/data\"\n");
    let config = load(&["--config-file", &path]).expect("good");
    assert_eq!(config.data_dir, PathBuf::from(format!("{home}/data")));
}

#[test]
fn a_request_that_no_member_takes_is_not_promised() {
    let config = load(&["--max-request-bytes", "10485760"]).expect("as people run etcd");
    assert_eq!((config.bounds.request_bytes, config.remarks.len()), (10 << 20, 0));
    let config = load(&["--max-request-bytes", "33554432"]).expect("as some run it");
    assert_eq!(config.bounds.request_bytes, oarlock_types::limits::PROPOSAL_BYTES_MAX);
    assert!(config.remarks[0].contains("33554432"), "{:?}", config.remarks);
}

/// Names of the flags of etcd 3.3 to 3.7.
const FLAGS: &str = "\
    advertise-client-urls auth-token auth-token-ttl auto-compaction-mode auto-compaction-retention \
    auto-tls backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bcrypt-cost \
    bootstrap-defrag-threshold-megabytes ca-file cert-file cipher-suites client-cert-allowed-hostname \
    client-cert-auth client-cert-file client-crl-file client-key-file compact-hash-check-time \
    compaction-batch-limit compaction-sleep-interval corrupt-check-time cors data-dir debug discovery \
    discovery-cacert discovery-cert discovery-dial-timeout discovery-endpoints discovery-fallback \
    discovery-insecure-skip-tls-verify discovery-insecure-transport discovery-keepalive-time \
    discovery-keepalive-timeout discovery-key discovery-password discovery-proxy \
    discovery-request-timeout discovery-srv discovery-srv-name discovery-token discovery-user \
    distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate \
    distributed-tracing-service-name downgrade-check-time election-timeout enable-distributed-tracing \
    enable-grpc-gateway enable-log-rotation enable-pprof enable-v2 \
    experimental-backend-bbolt-freelist-type experimental-bootstrap-defrag-threshold-megabytes \
    experimental-compact-hash-check-enabled experimental-compact-hash-check-time \
    experimental-compaction-batch-limit experimental-compaction-sleep-interval \
    experimental-corrupt-check-time experimental-distributed-tracing-address \
    experimental-distributed-tracing-instance-id experimental-distributed-tracing-sampling-rate \
    experimental-distributed-tracing-service-name experimental-downgrade-check-time \
    experimental-enable-distributed-tracing experimental-enable-lease-checkpoint \
    experimental-enable-lease-checkpoint-persist experimental-enable-v2v3 \
    experimental-initial-corrupt-check experimental-memory-mlock \
    experimental-peer-skip-client-san-verification experimental-snapshot-catchup-entries \
    experimental-stop-grpc-service-on-defrag experimental-txn-mode-write-with-shared-buffer \
    experimental-warning-apply-duration experimental-warning-unary-request-duration \
    experimental-watch-progress-notify-interval feature-gates force-new-cluster grpc-keepalive-interval \
    grpc-keepalive-min-time grpc-keepalive-timeout heartbeat-interval host-whitelist \
    initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token \
    initial-election-tick-advance key-file listen-client-http-urls listen-client-urls \
    listen-metrics-urls listen-peer-urls log-format log-level log-output log-outputs log-package-levels \
    log-rotation-config-json logger max-concurrent-streams max-learners max-request-bytes max-snapshots \
    max-txn-ops max-wals memory-mlock metrics name next-cluster-version-compatible peer-auto-tls \
    peer-ca-file peer-cert-allowed-cn peer-cert-allowed-hostname peer-cert-file peer-client-cert-auth \
    peer-client-cert-file peer-client-key-file peer-crl-file peer-key-file \
    peer-skip-client-san-verification peer-trusted-ca-file pre-vote proxy proxy-dial-timeout \
    proxy-failure-wait proxy-read-timeout proxy-refresh-interval proxy-write-timeout quota-backend-bytes \
    raft-read-timeout raft-write-timeout self-signed-cert-validity snapshot-catchup-entries \
    snapshot-count socket-reuse-address socket-reuse-port strict-reconfig-check tls-max-version \
    tls-min-version trusted-ca-file unsafe-no-fsync v2-deprecation wal-dir warning-apply-duration \
    warning-unary-request-duration watch-progress-notify-interval";

#[test]
fn no_flag_of_etcd_is_unknown() {
    let names = setting_sources::SettingNames::new();
    for name in FLAGS.split_whitespace() {
        let given = names.parse_command_line([OsString::from(format!("--{name}=1"))].into_iter());
        assert!(given.is_ok_and(|given| given[0].name == name), "{name}");
    }
}

#[test]
fn etcds_variables_are_for_what_its_file_leaves_out() {
    let (_dir, path) = file("etcd.yaml", "name: filed\n");
    let variables = [("ETCD_NAME", "weak"), ("ETCD_DATA_DIR", "/etcd"), ("ETCD_CONFIG_FILE", path.as_str())];
    let config = load_in(&variables, &[]).expect("good");
    assert_eq!((config.name.as_str(), config.data_dir), ("filed", PathBuf::from("/etcd")));
    let ours = [("OARLOCK_NAME", "strong"), ("OARLOCK_CONFIG_FILE", path.as_str())];
    assert_eq!(load_in(&ours, &[]).expect("good").name, "strong");
}

#[test]
fn switches_are_set_as_programs_in_go_take_them() {
    for (text, is_set) in
        [("1", true), ("T", true), ("True", true), ("0", false), ("f", false), ("FALSE", false)]
    {
        let config = load(&[&format!("--force-new-cluster={text}")]).expect(text);
        assert_eq!(config.force_new_cluster, is_set, "{text}");
        assert_eq!(load(&[&format!("--client-cert-auth={text}")]).is_err(), is_set, "{text}");
    }
    assert!(load(&["--force-new-cluster=maybe"]).is_err());
}

#[test]
fn parts_of_etcds_file_have_their_say() {
    let read = |text: &str| {
        let (_dir, path) = file("etcd.yaml", text);
        load(&["--config-file", &path])
    };
    let config = read("socket-options:\n  reuse-port: true\n  reuse-address: true\n").expect("good");
    assert!(config.addresses.reuse_port && config.remarks.len() == 1, "{:?}", config.remarks);
    let refused = read("discovery-config:\n  token: x\n").expect_err("would be missed").to_string();
    assert!(refused.contains("--initial-cluster"), "{refused}");
}

#[test]
fn every_path_may_begin_at_home() {
    let home = PathBuf::from(std::env::var("HOME").expect("tests have a home"));
    let token = "jwt,sign-method=RS256,pub-key=~/a.pub";
    let config = load(&["--auth-token", token, "--join=http://h:1", "--user=root", "--password-file=~/p"])
        .expect("good");
    let TokenKind::Jwt(jwt) = config.authentication.tokens else { panic!("not jwt") };
    assert_eq!(jwt.public_key, Some(home.join("a.pub")));
    let ClusterStart::Join { joiner: Some(Joiner::User { password, .. }), .. } = config.start else {
        panic!("nobody")
    };
    assert_eq!(password, SecretSource::File(home.join("p")));
}

#[test]
fn the_audit_log_is_set_in_every_way() {
    let auditing = |variables: &[(&str, &str)], args: &[&str]| {
        load_in(variables, args).map(|config| config.auditing).map_err(|error| error.to_string())
    };
    let expected = |file: Option<&str>, keys: &[&str]| {
        let keys = keys.iter().map(ToString::to_string).collect();
        Ok(Some(Auditing { file: file.map(PathBuf::from), keys, znodes: Vec::new() }))
    };
    assert_eq!(auditing(&[], &[]), Ok(None));
    assert_eq!(auditing(&[], &["--audit-log", "-"]), expected(None, &[]));
    let line = ["--audit-log=a.log", "--audit-keys", "/a/", "--audit-keys=/b/,/c/"];
    assert_eq!(auditing(&[], &line), expected(Some("a.log"), &["/a/", "/b/", "/c/"]));
    assert_eq!(auditing(&[], &["--audit-log=a.log", "--audit-keys="]), expected(Some("a.log"), &[""]));
    let variables = [("OARLOCK_AUDIT_LOG", "v.log"), ("OARLOCK_AUDIT_KEYS", "/v/")];
    assert_eq!(auditing(&variables, &[]), expected(Some("v.log"), &["/v/"]));
    assert_eq!(auditing(&variables, &["--audit-keys=/a/"]), expected(Some("v.log"), &["/a/"]));
    let (_directory, path) = file("etcd.yml", "audit-log: f.log\naudit-keys: [/f/, /g/]\n");
    assert_eq!(auditing(&[], &["--config-file", &path]), expected(Some("f.log"), &["/f/", "/g/"]));
    let znodes = auditing(&[], &["--audit-log=-", "--audit-znodes=/a", "--audit-znodes=/b"]);
    assert_eq!(znodes.expect("valid").expect("a log").znodes, ["/a", "/b"]);
    for (args, told) in [
        (&["--audit-keys=/a/"][..], "--audit-log FILE"),
        (&["--audit-znodes=/a"], "--audit-log FILE"),
        (&["--audit-log=-", "--audit-znodes=solr"], "paths begin with /"),
        (&["--audit-log="], "name a file, or - for standard error"),
        (&["--audit-log"], "a value is required"),
    ] {
        let refused = auditing(&[], args).expect_err("it makes no sense");
        assert!(refused.contains(told), "{refused}");
    }
}

#[test]
fn a_member_that_has_moved_to_tls_keeps_its_initial_cluster_without_a_warning() {
    let remarks = |listed: &str| {
        let settings = Settings {
            initial_cluster: Some(format!("default={listed}")),
            listen_peer_urls: Some("https://10.0.0.1:2380".into()),
            initial_advertise_peer_urls: Some("https://10.0.0.1:2380".into()),
            peer_auto_tls: Some(true),
            ..Settings::default()
        };
        Config::from_settings(settings, |_| true).expect("it has its data").remarks.concat()
    };
    assert!(!remarks("http://10.0.0.1:2380").contains("--initial-cluster"));
    assert!(remarks("http://10.0.0.9:2380").contains("--initial-cluster"));
}

#[test]
fn errors_name_the_line_of_the_file() {
    for (name, text, expected) in [
        ("a.toml", "name = 'a'\n\nheartbeat-intervall = 50\n", "line 3 is no setting"),
        ("a.toml", "# runtime = 'auto'\nruntime = 'magic'\n", "line 2: --runtime"),
        ("a.toml", "enable-pprof = true\n  max-txn-ops = 'many'\n", "line 2: invalid value 'many'"),
        ("a.toml", "name = 'a'\ncert-file = '/a.crt'\n", "line 2: --key-file is missing"),
        ("a.toml", "initial-cluster-token = 't'\ninitial-cluster = 'b'\n", "line 2: --initial-cluster has"),
        ("a.toml", "name = 'a'\ncors = { a = 1 }\n", "line 2: cors is a table"),
        (
            "a.yaml",
            "name: a\npeer-transport-security:\n  cert-file: /a\n",
            "line 3: --peer-key-file is missing",
        ),
    ] {
        let (_dir, path) = file(name, text);
        let error = load(&["--config-file", &path, "--check"]).expect_err(text).to_string();
        assert!(error.contains(&path) && error.contains(expected), "{text}: {error}");
    }
    let (_dir, path) = file("a.toml", "runtime = 'auto'\n");
    let error = load(&["--config-file", &path, "--runtime=magic"]).expect_err("the flag counts").to_string();
    assert!(error.starts_with("--runtime"), "{error}");
}

#[test]
fn only_the_command_line_asks_for_a_check() {
    assert!(load(&["--check", "--name", "a"]).expect("good").only_check);
    assert!(!load_in(&[("OARLOCK_CHECK", "true")], &[]).expect("good").only_check);
    let (_dir, path) = file("a.toml", "check = true\n");
    assert!(load(&["--config-file", &path]).expect_err("unknown").to_string().contains("is no setting"));
}

#[test]
fn the_interval_of_scrubs_is_a_time_with_a_unit() {
    assert_eq!(load(&[]).expect("good").scrub_interval.as_secs(), 86_400);
    assert_eq!(load(&["--scrub-interval=3m"]).expect("good").scrub_interval.as_secs(), 180);
    for wrong in ["0", "24", "1s", "2years"] {
        let error = load(&["--scrub-interval", wrong]).expect_err(wrong).to_string();
        assert!(error.contains("from 10s to 365d"), "{error}");
    }
}
