//! Conversion of quotas.

use super::{Form, invalid};
use bytes::Bytes;
use oarlock_proto::v1::{self, quota_of::Of};
use oarlock_types::quota::{QuotaAmounts, QuotaInfo, QuotaLimits, QuotaOp, QuotaScope, UNLIMITED};
use oarlock_types::tree::path;

/// Converts a request to create or change a quota.
pub fn set(request: v1::SetQuotaRequest) -> Form<QuotaOp> {
    let v1::SetQuotaRequest { of, keys_max: keys, bytes_max: bytes, sessions_max: sessions } = request;
    let of = quota_scope(of)?;
    let (fits, has_any, what) = match &of {
        QuotaScope::Prefix(_) => {
            (sessions.is_none(), keys.or(bytes).is_some(), "of a prefix limits `keys_max` and `bytes_max`")
        }
        QuotaScope::Znodes(_) => {
            (sessions.is_none(), keys.or(bytes).is_some(), "of znodes limits `keys_max` and `bytes_max`")
        }
        QuotaScope::User(_) => {
            (keys.or(bytes).is_none(), sessions.is_some(), "of a user limits `sessions_max`")
        }
    };
    if !fits || !has_any {
        let wrong = if fits { "no limit was given" } else { "another limit was given" };
        return Err(invalid(format!("a quota {what}, and {wrong}")));
    }
    Ok(QuotaOp::Set { of, limits: QuotaLimits { keys, bytes, sessions } })
}

/// Converts the user, the key prefix or the znode to which a quota applies.
pub fn quota_scope(of: Option<v1::QuotaOf>) -> Form<QuotaScope> {
    let of = match of.and_then(|of| of.of) {
        Some(Of::Prefix(prefix)) => QuotaScope::Prefix(prefix),
        Some(Of::User(user)) => QuotaScope::User(user),
        Some(Of::Znodes(top)) => {
            let top = Bytes::from(top);
            path::validate(&top).map_err(|rejection| invalid(rejection.to_string()))?;
            QuotaScope::Znodes(top)
        }
        None => return Err(invalid("`of` must have a `prefix`, a `user` or `znodes`")),
    };
    if of.is_empty() {
        return Err(invalid("the name in `of` is empty; give a user, or a prefix of at least one byte"));
    }
    Ok(of)
}

/// Converts a quota for a list.
pub fn quota_to_proto(info: QuotaInfo) -> v1::Quota {
    let QuotaInfo { of, limits, used, is_counted } = info;
    let limit = |limit| (limit != UNLIMITED).then_some(limit);
    let QuotaAmounts { keys: keys_used, bytes: bytes_used, sessions: sessions_used } = used;
    let of = match of {
        QuotaScope::Prefix(prefix) => Of::Prefix(prefix),
        QuotaScope::User(user) => Of::User(user),
        QuotaScope::Znodes(top) => Of::Znodes(String::from_utf8_lossy(&top).into_owned()),
    };
    v1::Quota {
        of: Some(v1::QuotaOf { of: Some(of) }),
        keys_max: limit(limits.keys),
        bytes_max: limit(limits.bytes),
        sessions_max: limit(limits.sessions),
        keys_used,
        bytes_used,
        sessions_used,
        counting: !is_counted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wish_that_makes_no_sense_is_answered_with_what_would() {
        let of = |of| Some(v1::QuotaOf { of: Some(of) });
        let (prefix, user) = (|| of(Of::Prefix("/a/".into())), || of(Of::User("app".into())));
        let wish = v1::SetQuotaRequest::default;
        let refused = |request| match set(request) {
            Err(refusal) => refusal.to_string(),
            Ok(op) => panic!("{op:?}"),
        };
        assert!(refused(wish()).contains("`of`"));
        assert!(
            refused(v1::SetQuotaRequest { of: of(Of::Prefix("".into())), ..wish() }).contains("is empty")
        );
        assert!(refused(v1::SetQuotaRequest { of: prefix(), ..wish() }).contains("no limit was given"));
        let sessions =
            v1::SetQuotaRequest { of: prefix(), keys_max: Some(1), sessions_max: Some(1), ..wish() };
        assert!(refused(sessions).contains("`keys_max` and `bytes_max`, and another"));
        assert!(
            refused(v1::SetQuotaRequest { of: user(), keys_max: Some(1), ..wish() })
                .contains("`sessions_max`")
        );
        assert!(set(v1::SetQuotaRequest { of: user(), sessions_max: Some(0), ..wish() }).is_ok());
    }

    #[test]
    fn what_is_not_limited_has_no_limit() {
        let limits = QuotaAmounts { keys: 3, bytes: UNLIMITED, sessions: UNLIMITED };
        let used = QuotaAmounts { keys: 1, bytes: 2, sessions: 0 };
        let shown =
            quota_to_proto(QuotaInfo { of: QuotaScope::User("u".into()), limits, used, is_counted: false });
        assert_eq!(
            (shown.keys_max, shown.bytes_max, shown.bytes_used, shown.counting),
            (Some(3), None, 2, true)
        );
    }
}
