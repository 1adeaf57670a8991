//! The `Sites` service in JSON over plain HTTP, for scripts and monitors without gRPC.

use super::errors;
use crate::json::JsonApi;
use tonic::Status;

const SITES: &str = "oarlock.v1.Sites";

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
        ("/wait-until-covered", SITES, "WaitUntilCovered"),
    ],
    end_with_body: &[],
    too_large: || Status::invalid_argument("the request is too large"),
    internal_error: |what| errors::status(errors::internal(what)),
};
