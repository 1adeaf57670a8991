//! Memory and weights of claims for locks.

use crate::filled::{FilledState, LEASE, names, proposal};
use crate::writes::measure;
use bytes::Bytes;
use oarlock_state::machine::write_weight::WriteWeighing;
use oarlock_state::{Machine, View};
use oarlock_types::lock::{Acquire, LockClaim, LockKind, LockMode, LockOp, LockSpec};
use oarlock_types::{Command, ReleaseLevel};
use std::cell::Cell;
use std::ops::ControlFlow;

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
    let close = Command::CloseSession { session: LEASE };
    let few = with_claims(10);
    // The end of so many claims reads ahead.
    let many = with_claims(17);
    for (state, command) in [(&few, acquire(11)), (&few, close.clone()), (&many, close)] {
        assert!(WriteWeighing::is_needed(&command));
        let (memory, _) = measure(state, &command);
        let weight = state.weigh(&proposal(command));
        assert!((memory * 4 / 5..memory * 3).contains(&weight.memory_bytes), "{memory} bytes, {weight:?}");
    }
}

/// A view that counts the records which its scans visit.
struct CountingView<'s>(&'s FilledState, Cell<usize>);

impl View for CountingView<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.0.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        self.0.scan(from, to, reverse, &mut |key, value| {
            self.1.set(self.1.get() + 1);
            visit(key, value)
        });
    }
}

#[test]
fn the_end_of_a_session_visits_each_of_its_claims_only_a_few_times() {
    let state = with_claims(40);
    let entry = state.entry(vec![proposal(Command::CloseSession { session: LEASE })]);
    let view = CountingView(&state, Cell::new(0));
    state.machine.clone().apply(&view, &entry);
    assert!((40 * 64..5 * 40 * 64).contains(&view.1.get()), "{} visits", view.1.get());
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
