//! Samples of changes of quotas.

use super::{bytes, proposal};
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaScope, UNLIMITED};
use oarlock_types::{Command, Proposal};

/// Samples of all changes of quotas, with their names.
pub(super) fn samples() -> Vec<(&'static str, Proposal)> {
    let all = ops().into_iter().map(|(name, op)| (name, proposal(Command::Quota(op))));
    all.collect()
}

fn ops() -> Vec<(&'static str, QuotaOp)> {
    let (prefix, user) = (QuotaScope::Prefix(bytes("a/")), QuotaScope::User("u".to_owned()));
    let limits = QuotaLimits { keys: Some(300), bytes: Some(0), sessions: None };
    vec![
        ("quota set of a prefix", QuotaOp::Set { of: prefix, limits }),
        (
            "quota set of a user",
            QuotaOp::Set {
                of: user.clone(),
                limits: QuotaLimits { sessions: Some(UNLIMITED), ..QuotaLimits::default() },
            },
        ),
        ("quota remove", QuotaOp::Remove { of: user }),
        ("quota count", QuotaOp::Count),
        ("quota set of znodes", QuotaOp::Set { of: QuotaScope::Znodes(bytes("/a")), limits }),
    ]
}
