//! Samples of operations on locks and elections, and of guards for them.

use super::{bytes, guarded, proposal};
use oarlock_types::command::{Guard, TokenScope};
use oarlock_types::lock::{Acquire, LockClaim, LockHold, LockKind, LockMode, LockOp, LockSpec};
use oarlock_types::{Command, Proposal, Revision, SessionId};

/// Samples of all operations on locks and elections, with their names.
pub(super) fn samples() -> Vec<(&'static str, Proposal)> {
    let all = ops().into_iter().map(|(name, op)| (name, proposal(Command::Lock(op))));
    all.chain([("guarded by a lock and a lead", guarded_by_lock_tokens())]).collect()
}

fn ops() -> Vec<(&'static str, LockOp)> {
    let claim = LockClaim { session: SessionId(4), request: 5 };
    let to = LockClaim { session: SessionId(6), request: 7 };
    let held = || LockHold { name: bytes("a"), claim, token: Revision(300) };
    let part = |name, kind, mode| LockSpec { name: bytes(name), kind, mode };
    let parts = vec![
        part("m", LockKind::Mutex, LockMode::Exclusive),
        part("r", LockKind::ReadWrite, LockMode::Shared),
        part("s", LockKind::Semaphore { capacity: 9 }, LockMode::Weight(2)),
        part("e", LockKind::Election, LockMode::Exclusive),
    ];
    let acquire = Acquire {
        locks: parts,
        claim,
        wait: true,
        metadata: bytes("x"),
        priority: 1,
        preempt: true,
        lock_delay_ms: 1000,
    };
    let (by, reason) = ("b".to_owned(), "r".to_owned());
    vec![
        ("acquire", LockOp::Acquire(acquire)),
        ("release", LockOp::Release { holds: vec![held(), LockHold { name: bytes("b"), ..held() }] }),
        ("cancel", LockOp::Cancel { name: bytes("a"), claim }),
        ("downgrade", LockOp::Downgrade(held())),
        ("upgrade", LockOp::Upgrade(held())),
        ("request revocation", LockOp::RequestRevocation { name: bytes("a"), by, reason }),
        ("revoke", LockOp::Revoke { name: bytes("a"), claim }),
        ("set lock-delay", LockOp::SetLockDelay { held: held(), lock_delay_ms: 1000 }),
        ("proclaim", LockOp::Proclaim { held: held(), metadata: bytes("x") }),
        ("handoff", LockOp::Handoff { held: held(), to }),
        ("elapse", LockOp::Elapse),
    ]
}

fn guarded_by_lock_tokens() -> Proposal {
    guarded(vec![
        Guard { scope: TokenScope::Lock(bytes("lock")), token: Revision(8) },
        Guard { scope: TokenScope::Election(bytes("lead")), token: Revision(9) },
    ])
}
