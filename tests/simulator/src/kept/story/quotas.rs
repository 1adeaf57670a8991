//! Random changes of quotas.

use super::state_view::StateView;
use bytes::Bytes;
use oarlock_types::level::Gate;
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaScope, UNLIMITED};

/// Returns a random change. Most limits are high, so that few operations are rejected.
pub(super) fn op(state_view: &mut StateView<'_>) -> QuotaOp {
    let of = match state_view.chance.below(5) {
        0 | 2
            if state_view.replica.machine.level().allows(Gate::ZooKeeper) && state_view.chance.one_in(2) =>
        {
            QuotaScope::Znodes(state_view.name(&["/a", "/c"]))
        }
        0 | 1 => QuotaScope::Prefix(Bytes::from_static(b"a/")),
        2 => QuotaScope::Prefix(Bytes::from_static(b"b")),
        3 => QuotaScope::User("somebody".to_owned()),
        _ => QuotaScope::User(String::new()),
    };
    let limit = *state_view.chance.pick(&[2, 1_000, UNLIMITED]);
    let bytes = *state_view.chance.pick(&[None, Some(1_000), Some(UNLIMITED)]);
    match state_view.chance.below(6) {
        0..3 => QuotaOp::Set { of, limits: QuotaLimits { keys: Some(limit), bytes, sessions: Some(limit) } },
        3 => QuotaOp::Remove { of },
        _ => QuotaOp::Count,
    }
}
