//! The native API in JSON over plain HTTP, for client libraries, scripts and monitors without gRPC.

use super::errors;
use crate::json::JsonApi;
use oarlock_proto::v1;
use tonic::Status;

const SITES: &str = "oarlock.v1.Sites";

/// Lists the methods of services, each with the path `/SERVICE/METHOD`.
macro_rules! paths {
    ($($service:ident: $($method:ident),+;)+) => {
        &[$($((
            concat!("/", stringify!($service), "/", stringify!($method)),
            concat!("oarlock.v1.", stringify!($service)),
            stringify!($method),
        )),+),+]
    };
}

/// The calls of applications in JSON.
///
/// The paths are not read from the schemas, because a server decodes those only at the first call in JSON.
pub static APPLICATION_API: JsonApi = JsonApi {
    prefixes: &["/v1/api"],
    paths: paths! {
        Kv: Range, RangeStream, Put, Delete, Txn, GetOutcome, CheckToken, History;
        Watch: Watch;
        Sessions: Open, Close, KeepAlive, Get, List;
        Locks: Acquire, Release, Cancel, Downgrade, Upgrade, RequestRevocation, Revoke, SetLockDelay, Proclaim,
            Handoff, Describe, List, OfSession, Why, FollowSession;
        Pools: Create, SetPolicy, Delete, AddShards, RemoveShards, Join, Leave, Ready, Release, Report,
            SetMemberState, Pin, SetWeights, Pause, Move, Force, List, Describe, DescribeShard, Explain, Plan, Route,
            FollowMember;
        Departures: Depart;
        Leaders: FollowLeader;
        Queues: Put, Claim, Wait, Finish;
        Registry: Register, Deregister;
        Jobs: Begin, End;
        Features: Get;
        Auth: Login;
        Cluster: ListMembers;
        Identity: Identify;
        Sites: WaitUntilCovered;
    },
    end_with_body: &[],
    too_large,
    internal_error,
    details: Some(errors::of_status),
};

/// The `Sites` service in JSON.
pub static SITES_API: JsonApi = JsonApi {
    prefixes: &["/v1/sites"],
    paths: &[
        ("/status", SITES, "Status"),
        ("/add", SITES, "Add"),
        ("/rename", SITES, "Rename"),
        ("/switchover", SITES, "Switchover"),
        ("/failover", SITES, "Failover"),
        ("/resume", SITES, "Resume"),
        ("/return", SITES, "Return"),
        ("/forget", SITES, "Forget"),
        ("/wait-until-covered", SITES, "WaitUntilCovered"),
    ],
    end_with_body: &[],
    too_large,
    internal_error,
    details: Some(errors::of_status),
};

fn too_large() -> Status {
    errors::status(v1::Error {
        code: v1::ErrorCode::TooLarge.into(),
        certainty: v1::Certainty::NotProposed.into(),
        message: "the request is too large".to_owned(),
        ..v1::Error::default()
    })
}

fn internal_error(what: String) -> Status {
    errors::status(errors::internal(what))
}
