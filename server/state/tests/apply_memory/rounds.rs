//! The list of all commands, each with the case in which it needs more than a round.

use crate::filled::{FilledState, LEASE, delete, names, proposal, txn};
use crate::heavy_cases::{self as cases, HeavyCase, LARGE_SIZE, ROUND_COST};
use oarlock_state::machine::write_weight::WriteWeight;
use oarlock_types::auth::AuthOp;
use oarlock_types::command::{Guard, InvitationOp, TokenScope};
use oarlock_types::etcd_move::EtcdMoveOp;
use oarlock_types::lock::LockOp;
use oarlock_types::pool::PoolOp;
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaScope};
use oarlock_types::site::SiteOp;
use oarlock_types::tree::{TreeOp, ZooKeeperOp};
use oarlock_types::{Command, Proposal, ReleaseLevel, Revision};

type CaseOfSize = fn(usize) -> HeavyCase;

/// Defines the list. It is also a match without a wildcard, so a new command does not compile until it has a line.
macro_rules! commands {
    ($($pattern:pat => [$($case:ident),*],)*) => {
        fn line_of(command: &Command) -> &'static str {
            match command {
                $($pattern => stringify!($pattern),)*
            }
        }

        const CASES: &[(&str, &str, CaseOfSize)] =
            &[$($((stringify!($pattern), stringify!($case), cases::$case),)*)*];
    };
}

commands! {
    Command::Txn(_) => [range_delete, single_deletes, single_puts, version_conditions],
    Command::Tree(TreeOp::Create(_)) => [creates_below_large_parents],
    Command::Tree(TreeOp::Delete { .. } | TreeOp::DeleteIdle { .. } | TreeOp::Restore(_)) => [znode_deletes],
    Command::Tree(TreeOp::SetData { .. } | TreeOp::SetAcl { .. }) => [znode_changes],
    Command::Tree(TreeOp::Check { .. }) => [znode_checks],
    Command::Tree(TreeOp::Multi(_)) => [long_multi],
    Command::ZooKeeper(ZooKeeperOp::Write { .. }) => [client_deletes, client_changes, client_checks],
    Command::ZooKeeper(ZooKeeperOp::Close { .. }) | Command::CloseSession { .. } => [close, close_with_grants],
    Command::ExpireSessions { .. } => [expiry, expiry_with_shards],
    Command::TouchSessions { .. } => [touches],
    Command::Site(SiteOp::Failover { .. }) => [failover_with_sessions],
    Command::Lock(LockOp::Acquire(_)) => [acquires],
    // Each of these can grant a lock to all its waiters.
    Command::Lock(
        LockOp::Release { .. }
        | LockOp::Cancel { .. }
        | LockOp::Downgrade(_)
        | LockOp::Revoke { .. }
        | LockOp::Elapse
    ) => [release_with_grants, revocation_with_grants],
    Command::Pool(PoolOp::Create { .. }) => [new_slots],
    Command::Pool(PoolOp::Delete { .. }) => [pool_deletion],
    Command::Pool(PoolOp::Join { .. } | PoolOp::Leave { .. }) => [leave],
    Command::Pool(PoolOp::Pause { .. }) => [end_of_pause],
    // These list their shards.
    Command::Pool(
        PoolOp::Assign { .. }
        | PoolOp::AddShards { .. }
        | PoolOp::RemoveShards { .. }
        | PoolOp::Ready { .. }
        | PoolOp::Release { .. }
        | PoolOp::Report { .. }
        | PoolOp::SetWeights { .. }
    ) => [plan],
    // These visit all users.
    Command::Auth(AuthOp::RotateKey { .. } | AuthOp::AddRole { .. } | AuthOp::DeleteRole { .. }) => [role_deletion],

    // These have no case here. The limit on reads covers them like all others, and they write only what they have read,
    // what they list, or a few records.
    Command::Auth(
        AuthOp::Enable { .. }
        | AuthOp::Disable
        | AuthOp::DrawKey { .. }
        | AuthOp::AddUser { .. }
        | AuthOp::DeleteUser { .. }
        | AuthOp::ChangePassword { .. }
        | AuthOp::GrantRole { .. }
        | AuthOp::RevokeRole { .. }
        | AuthOp::GrantPermission { .. }
        | AuthOp::RevokePermission { .. }
    )
    | Command::Lock(
        LockOp::Upgrade(_)
        | LockOp::RequestRevocation { .. }
        | LockOp::SetLockDelay { .. }
        | LockOp::Proclaim { .. }
        | LockOp::Handoff { .. }
    )
    | Command::Pool(
        PoolOp::SetPolicy { .. }
        | PoolOp::SetMemberState { .. }
        | PoolOp::Depart { .. }
        | PoolOp::Pin { .. }
        | PoolOp::Move { .. }
        | PoolOp::Force { .. }
        | PoolOp::Elapse
    )
    | Command::Site(
        SiteOp::Add { .. }
        | SiteOp::Rename { .. }
        | SiteOp::Count { .. }
        | SiteOp::Resume
        | SiteOp::Succeeded { .. }
        | SiteOp::Forget { .. }
    )
    | Command::EtcdMove(
        EtcdMoveOp::Replay(_)
        | EtcdMoveOp::SetLeases(_)
        | EtcdMoveOp::Compact(_)
        | EtcdMoveOp::Seal { .. }
        | EtcdMoveOp::Open { .. }
        | EtcdMoveOp::Cancel
    )
    | Command::Quota(QuotaOp::Set { .. } | QuotaOp::Remove { .. } | QuotaOp::Count)
    | Command::Invitation(InvitationOp::Invite(_) | InvitationOp::Withdraw { .. } | InvitationOp::Forget)
    | Command::ZooKeeper(ZooKeeperOp::Connect { .. })
    | Command::OpenSession(_)
    | Command::Compact { .. }
    | Command::PublishMember { .. }
    | Command::UpdateMember { .. }
    | Command::SetAlarm { .. }
    | Command::SetDowngrade { .. }
    | Command::RaiseReleaseLevel { .. }
    | Command::CheckDigest { .. } => [],
}

/// Returns the cost of an entry; `None` if it is heavy. Either way, it must have the effect of a plain execution.
fn cost_in_round(state: &FilledState, proposals: Vec<Proposal>) -> Option<usize> {
    let entry = state.entry(proposals);
    let expected = state.machine.clone().apply(state, &entry);
    assert!(expected.outcomes.iter().all(|(_, outcome)| outcome.is_ok()), "{:?}", expected.outcomes);

    let mut machine = state.machine.clone();
    let (applied, cost) = machine.apply_unless_heavy(state, &entry, ROUND_COST).unzip();
    assert_eq!(applied.unwrap_or_else(|| machine.apply(state, &entry)), expected);
    cost
}

#[test]
fn every_command_leaves_its_round_when_it_has_much_to_do() {
    let mut wrong = Vec::new();
    for (line, name, case) in CASES {
        println!("{name}");
        let is_heavy = [1, LARGE_SIZE].map(case).map(|HeavyCase { state, proposals }| {
            assert!(proposals.iter().all(|proposal| line_of(&proposal.command) == *line), "{name}");
            cost_in_round(&state, proposals).is_none()
        });
        if is_heavy != [false, true] {
            wrong.push((*name, is_heavy));
        }
    }
    assert_eq!(wrong, []);
}

#[test]
fn guards_count_like_the_reads_of_their_command() {
    let state = FilledState::new(ReleaseLevel::KNOWN, 16, 64 << 10);
    let guard = |key| Guard { scope: TokenScope::Key(key), token: Revision(2) };
    let guards = names("/plain", 16).map(guard).collect();
    assert_eq!(cost_in_round(&state, vec![Proposal { guards, ..proposal(txn([])) }]), None);
}

#[test]
fn an_entry_that_is_given_up_leaves_the_quotas_as_they_were() {
    let HeavyCase { mut state, proposals } = cases::single_deletes(LARGE_SIZE);
    let of = QuotaScope::Prefix("/plain".into());
    state.run(Command::Quota(QuotaOp::Set { of, limits: QuotaLimits::default() }));
    state.run(Command::Quota(QuotaOp::Count));
    assert_eq!(cost_in_round(&state, proposals), None);
}

#[test]
fn one_large_value_stays_in_its_round_and_uses_it_up() {
    let state = FilledState::new(ReleaseLevel::KNOWN, 1, 2 * ROUND_COST * 1_024);
    let keys = names("/plain", 1).chain(names("/missing", 3));
    let cost = cost_in_round(&state, keys.map(cases::put).map(proposal).collect());
    assert!(cost > Some(ROUND_COST), "{cost:?}");
}

#[test]
fn a_large_record_counts_again_only_if_the_store_reads_it_again() {
    let state = FilledState::new(ReleaseLevel::KNOWN, 1, 64 << 10);
    let checks = (0..16).flat_map(|_| names("/znode", 1)).map(|path| TreeOp::Check { path, version: -1 });
    let entry = state.entry(checks.map(Command::Tree).map(proposal).collect());
    assert!(state.machine.clone().apply_unless_heavy(&state.records, &entry, ROUND_COST).is_some());
    assert!(state.machine.clone().apply_unless_heavy(&state, &entry, ROUND_COST).is_none());
}

#[test]
fn creating_a_pool_again_is_light() {
    let HeavyCase { mut state, proposals } = cases::new_slots(LARGE_SIZE);
    state.propose(proposals[0].clone()).expect("it is new");
    assert!(cost_in_round(&state, proposals.clone()).is_some());

    let HeavyCase { state: small, proposals: deletion } = cases::pool_deletion(1);
    assert_eq!(cost_in_round(&small, [deletion, proposals].concat()), None);
}

#[test]
fn leaving_a_pool_is_light_however_many_members_share_the_session() {
    let HeavyCase { mut state, proposals } = cases::leave(1);
    for instance in names("other", LARGE_SIZE) {
        state.run(cases::join(instance));
    }
    assert!(cost_in_round(&state, proposals).is_some());
}

#[test]
fn deleting_a_role_weighs_all_users_before_it_enters_the_log() {
    let HeavyCase { state, proposals } = cases::role_deletion(LARGE_SIZE);
    assert!(state.weigh(&proposals[0]).cost >= LARGE_SIZE);
}

#[test]
fn ends_of_sessions_fit_by_cost_and_by_memory() {
    let fitting = |state: &FilledState, cost, memory_bytes| {
        let mut room = WriteWeight { cost, memory_bytes, reply_bytes: 0 };
        (0..10).filter(|_| state.machine.reserve_session_end(state, LEASE, &mut room)).count()
    };
    let mut state = FilledState::new(ReleaseLevel::KNOWN, 100, 0);
    let weight = state.weigh(&proposal(Command::CloseSession { session: LEASE }));
    assert_eq!(fitting(&state, 3 * weight.cost + 50, usize::MAX), 3);
    assert_eq!(fitting(&state, usize::MAX, 3 * weight.memory_bytes - 1), 2);
    state.run(txn([delete("/leased", 0)]));
    assert_eq!(fitting(&state, 50, usize::MAX), 10);

    assert_eq!(fitting(&FilledState::new(ReleaseLevel::KNOWN, 1, 64 << 10), 50, usize::MAX), 0);
    assert_eq!(fitting(&cases::expiry_with_shards(100).state, 50, usize::MAX), 0);
}
