//! Rules about shard pools.

use super::finding;
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::ClusterFacts;
use crate::wording::counted;

pub(super) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let pools = &facts.records.blocked_pools;
    let Some(first) = pools.first() else { return Vec::new() };

    let pool = first.name.as_ref().map_or_else(|| "A pool".to_owned(), |name| format!("The pool {name}"));
    let (cause, remedy) = if first.has_active_member {
        (
            "the pinned instances do not run",
            "Start the instances, or change the pins with `oarlock pool pin`.",
        )
    } else {
        (
            "all its running instances are draining or cordoned",
            "Look at `oarlock pool status`, and run `oarlock pool activate` for the instances that should work.",
        )
    };
    let mut says =
        format!("{pool} has {} without an owner: {cause}.", counted(first.shards, "shard", "shards"));
    if pools.len() > 1 {
        let others = counted(pools.len() as u64 - 1, "other pool", "other pools");
        says += &format!(" This finding also concerns {others}.");
    }
    vec![finding(Code::ShardsUnowned, "pools", says, "Nobody does the work of these shards.", remedy)]
}
