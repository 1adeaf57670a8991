//! Memory and weights of claims for locks.

use crate::filled::{FilledState, LEASE, names, proposal};
use crate::writes::measure;
use oarlock_state::Machine;
use oarlock_state::machine::write_weight::WriteWeighing;
use oarlock_types::lock::{Acquire, LockClaim, LockKind, LockMode, LockOp, LockSpec};
use oarlock_types::{Command, ReleaseLevel};

/// Claims the same 64 locks as every other request, with the largest metadata.
fn acquire(request: u64) -> Command {
    let spec = |name| LockSpec { name, kind: LockKind::Mutex, mode: LockMode::Exclusive };
    Command::Lock(LockOp::Acquire(Acquire {
        locks: names("lock", 64).map(spec).collect(),
        claim: LockClaim { session: LEASE, request },
        wait: true,
        metadata: vec![0; 4096].into(),
        priority: 0,
        preempt: false,
        lock_delay_ms: 0,
    }))
}

fn with_claims(requests: u64) -> FilledState {
    let mut state = FilledState::new(ReleaseLevel::KNOWN, 1, 0);
    (1..=requests).for_each(|request| state.run(acquire(request)));
    state
}

#[test]
fn weights_cover_the_memory_of_claims_and_of_their_end() {
    let state = with_claims(10);
    for command in [acquire(11), Command::CloseSession { session: LEASE }] {
        assert!(WriteWeighing::is_needed(&command));
        let (memory, _) = measure(&state, &command);
        let weight = state.weigh(&proposal(command));
        assert!((memory * 4 / 5..memory * 3).contains(&weight.memory_bytes), "{memory} bytes, {weight:?}");
    }
}

#[test]
fn a_session_with_too_many_claims_may_only_repeat_them() {
    const ALLOWANCE: usize = 1 << 20;
    let mut state = with_claims(10);
    assert_eq!(Machine::load(&state).expect("a valid state").full_sessions(ALLOWANCE), [LEASE]);
    let accepted = |state: &FilledState| {
        [10, 11].map(|request| state.machine.check_attachments(state, &acquire(request), ALLOWANCE).is_ok())
    };
    assert_eq!(accepted(&state), [true, false]);

    // Each revocation makes the next claim a holder, which must not count a second time.
    for request in 1..=3 {
        for name in names("lock", 64) {
            state.run(Command::Lock(LockOp::Revoke { name, claim: LockClaim { session: LEASE, request } }));
        }
    }
    assert_eq!(accepted(&state), [true, true]);
}
