//! Settings that etcd has and Oarlock does not. Each is either ignored with a remark that says why it has no effect, or
//! refused with a reason, because an operator who sets it would miss what it does.

/// A setting that etcd has and Oarlock does not.
#[derive(Clone, Copy, Debug)]
pub(super) struct EtcdFlag {
    /// True for a boolean flag: without a value it means `true`.
    pub(super) is_switch: bool,
    handling: EtcdFlagHandling,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EtcdFlagHandling {
    /// Ignored; the text says why the setting has no effect.
    Ignored(&'static str),
    /// Refused; the text says what to do instead.
    Refused(&'static str),
}

const OLD_CA: &str = "etcd has it no more; write --trusted-ca-file, or --peer-trusted-ca-file";
const SAN: &str = "a member's certificate is compared with its addresses, and nothing is looked up";
const OWN_STORAGE: &str = "it tunes etcd's storage, and the storage here is another one";
const ALWAYS: &str = "it is always on";
const NOTHING: &str = "it is about the inside of etcd, and nothing here depends on it";
const DISCOVERY: &str = "clusters are not found through a discovery service; name the members with \
    --initial-cluster, or one of a running cluster with --join";
const NO_DISCOVERY: &str = "it is about a discovery service, and none is asked";
const COMPARED: &str = "the members compare their states all the time";
const LOG_FILES: &str = "the log goes to standard error; whoever keeps it (journald, the container's runtime) \
    rotates it";
const TRACES: &str = "no traces are sent; see /metrics";
const V2: &str = "the API of etcd 2 is not offered, as in etcd from 3.6 on";
const SLOW: &str = "slow requests are not logged one by one; see the histograms of /metrics";
const OLD: &str = "etcd passes over it, too";
const PROXY: &str = "there is no proxy mode; point the clients at the members";

/// Settings that etcd has and Oarlock does not, separated by spaces, with their handling. `!` marks boolean flags.
/// Names are listed without the prefix `experimental-`.
const ALL: &[(EtcdFlagHandling, &str)] = &[
    (EtcdFlagHandling::Refused(OLD_CA), "ca-file peer-ca-file"),
    (EtcdFlagHandling::Ignored(SAN), "peer-skip-client-san-verification!"),
    (
        EtcdFlagHandling::Refused(DISCOVERY),
        "discovery discovery-srv discovery-srv-name discovery-endpoints discovery-token discovery-config",
    ),
    (
        EtcdFlagHandling::Ignored(NO_DISCOVERY),
        "discovery-fallback discovery-proxy discovery-dial-timeout discovery-request-timeout \
         discovery-keepalive-time discovery-keepalive-timeout discovery-insecure-transport! \
         discovery-insecure-skip-tls-verify! discovery-cert discovery-key discovery-cacert discovery-user \
         discovery-password",
    ),
    (EtcdFlagHandling::Refused("the log lies in the data directory; put that on the fast disk"), "wal-dir"),
    (EtcdFlagHandling::Refused(V2), "enable-v2! enable-v2v3"),
    (EtcdFlagHandling::Ignored(V2), "v2-deprecation"),
    (EtcdFlagHandling::Refused(PROXY), "proxy"),
    (
        EtcdFlagHandling::Ignored("there is no proxy mode"),
        "proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout proxy-read-timeout",
    ),
    (
        EtcdFlagHandling::Ignored("a change that would leave the cluster without a quorum is always refused"),
        "strict-reconfig-check!",
    ),
    (EtcdFlagHandling::Ignored(ALWAYS), "pre-vote! enable-grpc-gateway! socket-reuse-address!"),
    (
        EtcdFlagHandling::Ignored(NOTHING),
        "initial-election-tick-advance! enable-lease-checkpoint! enable-lease-checkpoint-persist! \
         downgrade-check-time raft-read-timeout raft-write-timeout feature-gates",
    ),
    (
        EtcdFlagHandling::Ignored(OWN_STORAGE),
        "max-wals max-snapshots memory-mlock! backend-bbolt-freelist-type backend-batch-interval \
         backend-batch-limit bootstrap-defrag-threshold-megabytes compaction-batch-limit \
         compaction-sleep-interval txn-mode-write-with-shared-buffer! stop-grpc-service-on-defrag!",
    ),
    (
        EtcdFlagHandling::Ignored(
            "--snapshot-count says how many entries are kept for members that are behind",
        ),
        "snapshot-catchup-entries snapshot-catch-up-entries",
    ),
    (
        EtcdFlagHandling::Ignored("every write is synced to disk before it is acknowledged"),
        "unsafe-no-fsync!",
    ),
    (
        EtcdFlagHandling::Ignored(COMPARED),
        "corrupt-check-time compact-hash-check-time compact-hash-check-enabled! initial-corrupt-check!",
    ),
    (EtcdFlagHandling::Ignored("there may be as many learners as you like"), "max-learners"),
    (EtcdFlagHandling::Ignored("there is no profiler for Go programs; see /metrics"), "enable-pprof!"),
    (EtcdFlagHandling::Ignored(SLOW), "warning-apply-duration warning-unary-request-duration"),
    (
        EtcdFlagHandling::Ignored("silent clients are asked every 30 s, and may ask as often as they like"),
        "grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout",
    ),
    (EtcdFlagHandling::Ignored(LOG_FILES), "enable-log-rotation! log-rotation-config-json log-output"),
    (EtcdFlagHandling::Ignored("--log-level says what is logged"), "debug! log-package-levels"),
    (
        EtcdFlagHandling::Ignored(TRACES),
        "enable-distributed-tracing! distributed-tracing-address distributed-tracing-service-name \
         distributed-tracing-instance-id distributed-tracing-sampling-rate",
    ),
    (EtcdFlagHandling::Ignored("to read settings from a file, write --config-file"), "config"),
    (
        EtcdFlagHandling::Ignored(OLD),
        "next-cluster-version-compatible! cluster-active-size cluster-remove-delay cluster-sync-interval \
         force! max-result-buffer max-retry-attempts peer-heartbeat-interval peer-election-timeout \
         retry-interval snapshot v! vv!",
    ),
];

impl EtcdFlag {
    /// Finds etcd's setting of this name. `None` if etcd has none, or Oarlock has it, too.
    pub(super) fn find(name: &str) -> Option<Self> {
        let name = name.strip_prefix("experimental-").unwrap_or(name);
        ALL.iter().find_map(|(fate, names)| {
            let found = names.split_whitespace().find(|known| known.trim_end_matches('!') == name)?;
            Some(Self { is_switch: found.ends_with('!'), handling: *fate })
        })
    }

    /// Returns a remark for the operator, or `None` if the value turns the setting off.
    ///
    /// # Errors
    /// Returns the reason for the refusal, with what to do instead.
    pub(super) fn check_value(self, value: &str) -> Result<Option<&'static str>, &'static str> {
        let asks_for_nothing = matches!(value, "" | "false" | "off" | "0" | "0s");
        match self.handling {
            EtcdFlagHandling::Refused(_) if asks_for_nothing => Ok(None),
            EtcdFlagHandling::Refused(why) => Err(why),
            EtcdFlagHandling::Ignored(_) if value.is_empty() => Ok(None),
            EtcdFlagHandling::Ignored(why) => Ok(Some(why)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_listed_once_and_says_why() {
        let mut seen = std::collections::HashSet::new();
        for (fate, names) in ALL {
            let (EtcdFlagHandling::Ignored(why) | EtcdFlagHandling::Refused(why)) = fate;
            assert!(why.len() > 10, "{names}");
            for name in names.split_whitespace() {
                assert!(seen.insert(name.trim_end_matches('!')), "{name} is listed twice");
            }
        }
    }

    #[test]
    fn what_would_be_missed_is_refused_unless_it_is_off() {
        let judge = |name, value| EtcdFlag::find(name).expect(name).check_value(value);
        assert!(judge("ca-file", "/pki/ca.crt").is_err_and(|why| why.contains("--trusted-ca-file")));
        assert_eq!(judge("ca-file", ""), Ok(None));
        assert_eq!(judge("proxy", "off"), Ok(None));
        assert!(judge("proxy", "on").is_err());
        assert!(judge("experimental-initial-corrupt-check", "true").is_ok_and(|why| why.is_some()));
        assert!(EtcdFlag::find("no-such-flag").is_none());
    }
}
