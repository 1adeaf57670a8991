//! Scenarios about quotas and permissions.

use super::scenario_world::{ScenarioStepResult, ScenarioWorld};
use super::single_replica::{SingleReplica, proposal_of};
use super::{ALONE, Scenario, ScenarioSetup};
use crate::history::{SimulatedOutcome, delete, put, value_of};
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, MemberReply};
use oarlock_types::auth::{AuthOp, AuthSecret, Password, Permission, ROOT_USER, Right};
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaQuery, QuotaScope};
use oarlock_types::{Caller, Command, Query, Rejection, ReleaseLevel};
use std::collections::BTreeMap;

/// Prefix of the tenant's keys.
const PREFIX: &str = "t/";
/// Name of the tenant's user, and of its role.
const TENANT: &str = "tenant";
/// Number of keys that the tenant's quota allows.
const KEYS_MAX: usize = 4;
/// Bytes of keys and values that the tenant's quota allows.
const BYTES_MAX: usize = 100;

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 2] = [
    Scenario {
        name: "tenant_at_its_quota",
        source: "docs/tenants.md",
        recreates: "a tenant creates, resizes and deletes keys at the limits of its quota, while members lose power",
        judged_by: "quota_kept",
        participants: ALONE,
        script: tenant_at_its_quota,
    },
    Scenario {
        name: "write_follows_revocation",
        source: "docs/security.md",
        recreates: "a user loses a permission after it has sent a write, in the same log entry or the one before",
        judged_by: "revoked_at_once",
        participants: ScenarioSetup { members: 1, ..ALONE },
        script: write_follows_revocation,
    },
];

fn tenant_at_its_quota(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    scenario.world.nodes.values_mut().for_each(|node| node.program = ReleaseLevel::KNOWN);
    scenario.until("the level rose", |world| world.level == ReleaseLevel::KNOWN)?;
    // The quota must count a key that is older than itself.
    let mut sizes = BTreeMap::new();
    let leader = scenario.leader()?;
    change_key(scenario, leader, &mut sizes, 0, Some(10))?;
    set_quota(scenario, leader)?;
    for _ in 0..3 {
        let leader = scenario.leader()?;
        for _ in 0..40 {
            let number = scenario.chance.below(KEYS_MAX as u64 + 2);
            let value_bytes = scenario.chance.between(1, 50) as usize;
            let is_put = !scenario.chance.one_in(5);
            change_key(scenario, leader, &mut sizes, number, is_put.then_some(value_bytes))?;
        }
        scenario.blackout()?;
        scenario.start_all()?;
    }
    scenario.happened("the quota refused a write", scenario.world.stats.get("quota: writes refused") > 0)
}

/// Sets the quota, and waits until it has counted the existing keys.
fn set_quota(scenario: &mut ScenarioWorld, leader: u64) -> ScenarioStepResult {
    let limits = QuotaLimits { keys: Some(KEYS_MAX as u64), bytes: Some(BYTES_MAX as u64), sessions: None };
    let set = scenario
        .write(leader, Command::Quota(QuotaOp::Set { of: QuotaScope::Prefix(PREFIX.into()), limits }));
    scenario.written(set)?;
    scenario.pass(1_000)?;
    let list = scenario.read(leader, Query::Quota(QuotaQuery::List), Consistency::Linearizable);
    let is_counted = match scenario.done(list)? {
        MemberReply::Answer { answer: QueryReply::Quotas(quotas), .. } => {
            quotas.iter().any(|one| one.is_counted)
        }
        _ => false,
    };
    scenario.promised("quota_kept", "a new quota counts the existing keys", is_counted)
}

/// Writes a value of this size, or deletes the key. The write must be refused if and only if it exceeds the quota.
/// `sizes` has the bytes of each existing key with its value.
fn change_key(
    scenario: &mut ScenarioWorld,
    node: u64,
    sizes: &mut BTreeMap<Bytes, usize>,
    number: u64,
    value_bytes: Option<usize>,
) -> ScenarioStepResult {
    let key = Bytes::from(format!("{PREFIX}{number}"));
    let mut after = sizes.clone();
    let txn = if let Some(value_bytes) = value_bytes {
        after.insert(key.clone(), key.len() + value_bytes);
        put(&key, vec![b'x'; value_bytes].into())
    } else {
        after.remove(&key);
        delete(&key)
    };
    let fits = after.len() <= KEYS_MAX && after.values().sum::<usize>() <= BYTES_MAX;
    let asked = scenario.write(node, Command::Txn(txn));
    match scenario.answered(asked)? {
        SimulatedOutcome::Done(_) => {
            *sizes = after;
            scenario.promised("quota_kept", &format!("the keys {sizes:?} are within their quota"), fits)
        }
        SimulatedOutcome::Rejected(Rejection::Quota(_)) => {
            scenario.world.stats.count("quota: writes refused");
            scenario.promised("quota_kept", &format!("the refused keys {after:?} exceed their quota"), !fits)
        }
        other => scenario.happened(&format!("a write had a known outcome, but {other:?}"), false),
    }
}

fn write_follows_revocation(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let name = || TENANT.to_owned();
    let revocations = [
        AuthOp::RevokePermission { role: name(), kind: None, range: KeyRange::prefix(PREFIX.as_bytes()) },
        AuthOp::RevokeRole { user: name(), role: name() },
        AuthOp::DeleteRole { name: name() },
        AuthOp::DeleteUser { name: name() },
        AuthOp::ChangePassword { name: name(), hash: AuthSecret("the hash of another password".into()) },
    ];
    for revocation in revocations {
        let mut cluster = cluster_with_tenant()?;
        let login = Caller::user(TENANT, cluster.machine().auth().revision);
        let write = proposal_of(login, Command::Txn(put(&format!("{PREFIX}key").into(), value_of(1))));
        scenario.happened("the tenant could write", cluster.apply(vec![write.clone()]).is_ok())?;
        let written = cluster.machine().revision();
        let what = format!("a write after {revocation:?} is refused and changes nothing");
        let revoke = proposal_of(Caller::Server, Command::Auth(revocation));
        for entry in [vec![revoke, write.clone()], vec![write]] {
            let is_refused = matches!(cluster.apply(entry), Err(Rejection::Auth(_) | Rejection::Denied(_)));
            scenario.promised(
                "revoked_at_once",
                &what,
                is_refused && cluster.machine().revision() == written,
            )?;
        }
    }
    Ok(())
}

/// Founds a cluster with authentication, in which the tenant may read and write its prefix.
fn cluster_with_tenant() -> ScenarioStepResult<SingleReplica> {
    let mut cluster = SingleReplica::found()?;
    let password = || Password::Hash(AuthSecret("the hash of a password".into()));
    let permission = Permission::of(Right::ReadWrite, KeyRange::prefix(PREFIX.as_bytes()));
    for op in [
        AuthOp::AddUser { name: ROOT_USER.into(), password: password() },
        AuthOp::GrantRole { user: ROOT_USER.into(), role: ROOT_USER.into() },
        AuthOp::AddUser { name: TENANT.into(), password: password() },
        AuthOp::AddRole { name: TENANT.into() },
        AuthOp::GrantPermission { role: TENANT.into(), permission },
        AuthOp::GrantRole { user: TENANT.into(), role: TENANT.into() },
        AuthOp::Enable { secret: AuthSecret("a key for tokens".into()) },
    ] {
        cluster.execute(Command::Auth(op))?;
    }
    Ok(cluster)
}
