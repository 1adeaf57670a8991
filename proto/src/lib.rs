//! The Protobuf schemas with their generated code, and the JSON records of service discovery: [`registry`].
//!
//! [`v1`] is the native API, and [`etcd`] that of etcd. `README.md` of this crate has the rules for changes.

#![allow(
    missing_docs,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code; the schemas carry the comments"
)]

#[doc(hidden)]
pub mod call_attempts;
pub mod causes;
pub mod methods;
#[doc(hidden)]
pub mod records;
pub mod registry;

/// The native client API.
pub mod v1 {
    tonic::include_proto!("oarlock.v1");
}

/// etcd's v3 API. The packages have the same names as etcd's.
pub mod etcd {
    /// Records and events.
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
    /// Permissions.
    pub mod authpb {
        tonic::include_proto!("authpb");
    }
    /// The services KV, Watch, Lease, Cluster, Maintenance and Auth.
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    /// The service Lock.
    pub mod v3lockpb {
        tonic::include_proto!("v3lockpb");
    }
    /// The service Election.
    pub mod v3electionpb {
        tonic::include_proto!("v3electionpb");
    }
}

/// The formats of release 0.4's members, for programs that were written with these types. Decoding drops the fields and
/// commands of later releases.
pub mod internal {
    /// The content of the log.
    pub mod log {
        include!(concat!(env!("OUT_DIR"), "/frozen/oarlock.internal.log.rs"));
    }
    /// The messages between members.
    pub mod peer {
        include!(concat!(env!("OUT_DIR"), "/frozen/oarlock.internal.peer.rs"));
    }
}

/// Formats that only Oarlock's own programs use. Their types change with every release.
#[doc(hidden)]
pub mod unstable {
    /// The content of the log.
    pub mod log {
        tonic::include_proto!("oarlock.internal.log");
    }
    /// The calls of `oarlock etcd`.
    pub mod migration {
        tonic::include_proto!("oarlock.internal.migration");
    }
    /// The messages between members.
    pub mod peer {
        tonic::include_proto!("oarlock.internal.peer");
    }
}

/// The encoded descriptors of all schemas, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The token of a client that names a user, and has not logged in yet. It proves nothing, and keeps the member from
/// using the name in the client's certificate.
pub const LOGIN_PENDING: &str = "login-pending";

/// Metadata of the response to a login, also to etcd's `Authenticate`; see [`v1::LoginResponse`].
pub const TOKEN_LIFETIME_HEADER: &str = "oarlock-token-lifetime-ms";

/// Metadata with the cluster that a client expects; see [`v1::IdentifyResponse`].
pub const EXPECTED_CLUSTER_HEADER: &str = "oarlock-cluster";

/// Metadata of a `Put`, `Delete` or `Txn` with an idempotency key. The cluster then remembers a checksum of the request,
/// for [`KEY_REUSED_HEADER`]. It is ignored below release level 5.
pub const DETECT_REUSE_HEADER: &str = "oarlock-detect-reuse";

/// Metadata of a response that is the remembered outcome of a different request with the same idempotency key. The
/// request itself was not executed.
pub const KEY_REUSED_HEADER: &str = "oarlock-key-reused";

/// Metadata with which `oarlock etcd` reads the stale data of a cluster that follows etcd.
pub const ETCD_MOVE_HEADER: &str = "oarlock-etcd-move";
