//! Names of all commands. A test uses them to check that every command occurs in the recorded logs.
//!
//! This file does not compile until a new variant has a name here. After that, the recorder reports the variant as
//! missing until a [story](super::story) contains it.

use oarlock_types::auth::{AuthOp, Permission};
use oarlock_types::command::{
    CompareTarget, InvitationEffect, InvitationOp, KvOp, KvTxn, TokenScope, Update,
};
use oarlock_types::etcd_move::EtcdMoveOp;
use oarlock_types::lock::LockOp;
use oarlock_types::pool::{PlanStep, PoolOp};
use oarlock_types::quota::{QuotaOp, QuotaScope};
use oarlock_types::site::SiteOp;
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind, ZooKeeperOp};
use oarlock_types::{Caller, Command, EntryBody, Proposal, SessionId};
use std::collections::BTreeSet;

names! {
    /// Returns the name of a kind of entry.
    ENTRIES, entry(EntryBody) {
        EntryBody::Empty => "entry: empty",
        EntryBody::Proposals { .. } => "entry: proposals",
        EntryBody::Membership(_) => "entry: membership",
    }
}

names! {
    /// Returns the name of a command.
    COMMANDS, command(Command) {
        Command::Txn(_) => "txn",
        Command::Tree(_) => "tree",
        Command::ZooKeeper(_) => "zookeeper",
        Command::Lock(_) => "object",
        Command::Pool(_) => "pool",
        Command::Compact { .. } => "compact",
        Command::OpenSession(_) => "open session",
        Command::CloseSession { .. } => "close session",
        Command::TouchSessions { .. } => "touch sessions",
        Command::ExpireSessions { .. } => "expire sessions",
        Command::PublishMember { .. } => "publish member",
        Command::UpdateMember { .. } => "update member",
        Command::SetAlarm { .. } => "set alarm",
        Command::SetDowngrade { .. } => "set downgrade",
        Command::RaiseReleaseLevel { .. } => "raise",
        Command::CheckDigest { .. } => "check digest",
        Command::Auth(_) => "auth",
        Command::Quota(_) => "quota",
        Command::Invitation(_) => "invitation",
        Command::Site(_) => "site",
        Command::EtcdMove(_) => "etcd",
    }
}

names! {
    /// Returns the name of a step of the move from etcd.
    ETCD_OPS, etcd_op(EtcdMoveOp) {
        EtcdMoveOp::Replay(_) => "etcd: replay",
        EtcdMoveOp::SetLeases(_) => "etcd: leases",
        EtcdMoveOp::Compact(_) => "etcd: compact",
        EtcdMoveOp::Seal { .. } => "etcd: seal",
        EtcdMoveOp::Open { .. } => "etcd: open",
        EtcdMoveOp::Cancel => "etcd: cancel",
    }
}

names! {
    /// Returns the name of an operation on sites.
    SITE_OPS, site_op(SiteOp) {
        SiteOp::Add { .. } => "site: add",
        SiteOp::Rename { .. } => "site: rename",
        SiteOp::Count { .. } => "site: count",
        SiteOp::Failover { .. } => "site: failover",
        SiteOp::Resume => "site: resume",
        SiteOp::Succeeded { .. } => "site: succeeded",
        SiteOp::Forget { .. } => "site: forget",
    }
}

names! {
    /// Returns the name of a change of invitations.
    INVITATION_OPS, invitation_op(InvitationOp) {
        InvitationOp::Invite(_) => "invitation: invite",
        InvitationOp::Withdraw { .. } => "invitation: withdraw",
        InvitationOp::Forget => "invitation: forget",
    }
}

names! {
    /// Returns the name of the effect that a change of the members has on invitations.
    INVITED, invited(InvitationEffect) {
        InvitationEffect::None => "invited: nobody",
        InvitationEffect::Used(_) => "invited: added",
        InvitationEffect::InviteSuccessor { .. } => "invited: successor",
    }
}

names! {
    /// Returns the name of an operation on keys.
    KV_OPS, kv_op(KvOp) {
        KvOp::Range(_) => "kv: range",
        KvOp::Put(_) => "kv: put",
        KvOp::Delete { .. } => "kv: delete",
        KvOp::Txn(_) => "kv: txn",
        KvOp::Update { .. } => "kv: update",
        KvOp::PutSequential { .. } => "kv: put sequential",
    }
}

names! {
    /// Returns the name of a computed value.
    UPDATES, update(Update) {
        Update::Add(_) => "update: add",
        Update::Max(_) => "update: max",
        Update::Min(_) => "update: min",
        Update::Append(_) => "update: append",
    }
}

names! {
    /// Returns the name of the property that a condition compares.
    TARGETS, target(CompareTarget) {
        CompareTarget::Version(_) => "compare: version",
        CompareTarget::CreateRevision(_) => "compare: create revision",
        CompareTarget::ModRevision(_) => "compare: mod revision",
        CompareTarget::Value(_) => "compare: value",
        CompareTarget::Owner(_) => "compare: owner",
        CompareTarget::Count(_) => "compare: count",
    }
}

names! {
    /// Returns the name of an operation of the tree.
    TREE_OPS, tree_op(TreeOp) {
        TreeOp::Create(CreateZnode { is_null: true, .. }) => "tree: create with null",
        TreeOp::Create(_) => "tree: create",
        TreeOp::Delete { .. } => "tree: delete",
        TreeOp::SetData { is_null: true, .. } => "tree: set null",
        TreeOp::SetData { .. } => "tree: set data",
        TreeOp::SetAcl { .. } => "tree: set acl",
        TreeOp::Check { .. } => "tree: check",
        TreeOp::Multi(_) => "tree: multi",
        TreeOp::DeleteIdle { .. } => "tree: delete idle",
        TreeOp::Restore(_) => "tree: restore",
    }
}

names! {
    /// Returns the name of a command of a ZooKeeper client.
    ZOOKEEPER_OPS, zookeeper_op(ZooKeeperOp) {
        ZooKeeperOp::Connect { session: SessionId(0), .. } => "zookeeper: open",
        ZooKeeperOp::Connect { .. } => "zookeeper: reattach",
        ZooKeeperOp::Write { .. } => "zookeeper: write",
        ZooKeeperOp::Close { .. } => "zookeeper: close",
    }
}

names! {
    /// Returns the name of a kind of znode.
    NODE_KINDS, node_kind(ZnodeKind) {
        ZnodeKind::Persistent => "znode: persistent",
        ZnodeKind::Ephemeral(_) => "znode: ephemeral",
        ZnodeKind::Container => "znode: container",
        ZnodeKind::Ttl(_) => "znode: ttl",
    }
}

names! {
    /// Returns the name of an operation of locks and elections.
    OBJECT_OPS, object_op(LockOp) {
        LockOp::Acquire(_) => "object: acquire",
        LockOp::Release { .. } => "object: release",
        LockOp::Cancel { .. } => "object: cancel",
        LockOp::Downgrade(_) => "object: downgrade",
        LockOp::Upgrade(_) => "object: upgrade",
        LockOp::RequestRevocation { .. } => "object: request revocation",
        LockOp::Revoke { .. } => "object: revoke",
        LockOp::SetLockDelay { .. } => "object: set lock-delay",
        LockOp::Proclaim { .. } => "object: proclaim",
        LockOp::Handoff { .. } => "object: handoff",
        LockOp::Elapse => "object: elapse",
    }
}

names! {
    /// Returns the name of an operation of shard pools.
    POOL_OPS, pool_op(PoolOp) {
        PoolOp::Create { .. } => "pool: create",
        PoolOp::SetPolicy { .. } => "pool: set policy",
        PoolOp::Delete { .. } => "pool: delete",
        PoolOp::AddShards { .. } => "pool: add shards",
        PoolOp::RemoveShards { .. } => "pool: remove shards",
        PoolOp::Join { .. } => "pool: join",
        PoolOp::Leave { .. } => "pool: leave",
        PoolOp::Depart { .. } => "pool: depart",
        PoolOp::Ready { .. } => "pool: ready",
        PoolOp::Release { .. } => "pool: release",
        PoolOp::Report { .. } => "pool: report",
        PoolOp::SetMemberState { .. } => "pool: set member state",
        PoolOp::Pin { .. } => "pool: pin",
        PoolOp::SetWeights { .. } => "pool: set weights",
        PoolOp::Pause { .. } => "pool: pause",
        PoolOp::Move { .. } => "pool: move",
        PoolOp::Force { .. } => "pool: force",
        PoolOp::Assign { .. } => "pool: assign",
        PoolOp::Elapse => "pool: elapse",
    }
}

names! {
    /// Returns the name of a step of a plan.
    STEPS, step(PlanStep) {
        PlanStep::Grant { .. } => "step: grant",
        PlanStep::Move { .. } => "step: move",
        PlanStep::CancelMove { .. } => "step: cancel move",
        PlanStep::AddSecondary { .. } => "step: add secondary",
        PlanStep::DropSecondary { .. } => "step: drop secondary",
    }
}

names! {
    /// Returns the name of a change of users and roles.
    AUTH_OPS, auth_op(AuthOp) {
        AuthOp::Enable { .. } => "auth: enable",
        AuthOp::Disable => "auth: disable",
        AuthOp::RotateKey { .. } => "auth: rotate key",
        AuthOp::DrawKey { .. } => "auth: draw key",
        AuthOp::AddUser { .. } => "auth: add user",
        AuthOp::DeleteUser { .. } => "auth: delete user",
        AuthOp::ChangePassword { .. } => "auth: change password",
        AuthOp::GrantRole { .. } => "auth: grant role",
        AuthOp::RevokeRole { .. } => "auth: revoke role",
        AuthOp::AddRole { .. } => "auth: add role",
        AuthOp::DeleteRole { .. } => "auth: delete role",
        AuthOp::GrantPermission { permission: Permission { kind: None, .. }, .. } => "auth: grant permission",
        AuthOp::GrantPermission { .. } => "auth: grant permission for a kind",
        AuthOp::RevokePermission { kind: None, .. } => "auth: revoke permission",
        AuthOp::RevokePermission { .. } => "auth: revoke permission for a kind",
    }
}

names! {
    /// Returns the name of a change of quotas.
    QUOTA_OPS, quota_op(QuotaOp) {
        QuotaOp::Set { of: QuotaScope::Znodes(_), .. } => "quota: set for znodes",
        QuotaOp::Set { .. } => "quota: set",
        QuotaOp::Remove { .. } => "quota: remove",
        QuotaOp::Count => "quota: count",
    }
}

names! {
    /// Returns the name of the scope of a guard's token.
    SCOPES, scope(TokenScope) {
        TokenScope::Key(_) => "guard: key",
        TokenScope::Node(_) => "guard: znode",
        TokenScope::Lock(_) => "guard: lock",
        TokenScope::Election(_) => "guard: election",
        TokenScope::Shard { .. } => "guard: shard",
    }
}

names! {
    /// Returns the name of a kind of caller.
    CALLERS, caller(Caller) {
        Caller::Anonymous => "by nobody",
        Caller::User(_) => "by a user",
        Caller::Server => "by the server",
    }
}

/// Names for the two ways in which a proposal is identified.
const NAMED: [&str; 2] = ["named by a session", "named by a key"];

/// Returns all names.
pub fn all() -> BTreeSet<&'static str> {
    let lists = [
        ENTRIES,
        COMMANDS,
        KV_OPS,
        UPDATES,
        TARGETS,
        TREE_OPS,
        ZOOKEEPER_OPS,
        NODE_KINDS,
        OBJECT_OPS,
        POOL_OPS,
        STEPS,
        AUTH_OPS,
        QUOTA_OPS,
        SCOPES,
        CALLERS,
        &NAMED,
        INVITATION_OPS,
        INVITED,
        SITE_OPS,
        ETCD_OPS,
    ];
    lists.into_iter().flatten().copied().collect()
}

/// Adds the names that occur in a proposal.
pub fn note(proposal: &Proposal, found: &mut BTreeSet<&'static str>) {
    let Proposal { id: _, request, idempotency, guards, caller, command } = proposal;
    found.extend(request.is_some().then_some(NAMED[0]));
    found.extend(idempotency.is_some().then_some(NAMED[1]));
    found.extend(guards.iter().map(|guard| scope(&guard.scope)));
    found.extend([self::caller(caller), self::command(command)]);
    match command {
        Command::Txn(txn) => note_txn(txn, found),
        Command::Tree(op) => note_tree(op, found),
        Command::ZooKeeper(op) => {
            found.extend([zookeeper_op(op)]);
            if let ZooKeeperOp::Write { op, .. } = op {
                note_tree(op, found);
            }
        }
        Command::Lock(op) => found.extend([object_op(op)]),
        Command::Pool(op) => {
            found.extend([pool_op(op)]);
            if let PoolOp::Assign { steps, .. } = op {
                found.extend(steps.iter().map(step));
            }
        }
        Command::Auth(op) => found.extend([auth_op(op)]),
        Command::Quota(op) => found.extend([quota_op(op)]),
        Command::Invitation(op) => found.extend([invitation_op(op)]),
        Command::Site(op) => found.extend([site_op(op)]),
        Command::EtcdMove(op) => found.extend([etcd_op(op)]),
        _ => {}
    }
}

fn note_txn(txn: &KvTxn, found: &mut BTreeSet<&'static str>) {
    found.extend(txn.compare.iter().map(|compare| target(&compare.target)));
    for op in txn.then.iter().chain(&txn.otherwise) {
        found.extend([kv_op(op)]);
        match op {
            KvOp::Txn(txn) => note_txn(txn, found),
            KvOp::Update { update, .. } => found.extend([self::update(update)]),
            _ => {}
        }
    }
}

fn note_tree(op: &TreeOp, found: &mut BTreeSet<&'static str>) {
    found.extend([tree_op(op)]);
    match op {
        TreeOp::Create(create) => found.extend([node_kind(&create.kind)]),
        TreeOp::Multi(ops) => ops.iter().for_each(|op| note_tree(op, found)),
        _ => {}
    }
}
