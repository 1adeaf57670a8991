//! Departure below release level 6. The drain is an operator's, so it outlasts a process that is killed meanwhile.

use crate::error::Result;
use crate::session::Session;
use bytes::Bytes;
use oarlock_proto::v1::{self, pool_op::Op};

/// Begins the drain. Returns whether another member could take over.
pub(super) async fn begin_drain(session: &Session, pool: Bytes, instance: Bytes) -> Result<bool> {
    let state = v1::PoolMemberState::Draining.into();
    let request = v1::SetPoolMemberStateRequest {
        pool: pool.clone(),
        instance: instance.clone(),
        state,
        options: None,
    };
    session.send_pool_op(Op::SetMemberState(request)).await?;

    // If the pool cannot be read, the member waits for successors until its time limit.
    Ok(session.query_pool(pool).await.map_or(true, |(pool, _)| has_successor(&pool, &instance)))
}

/// Returns whether another member could take over the shards of this instance.
fn has_successor(pool: &v1::PoolInfo, me: &Bytes) -> bool {
    let can = |member: &v1::PoolMember| {
        member.instance != me && member.session != 0 && member.state() == v1::PoolMemberState::Active
    };
    pool.members.iter().any(can)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_active_member_with_a_session_succeeds() {
        let member = |instance: &'static str, session, state: v1::PoolMemberState| v1::PoolMember {
            instance: instance.into(),
            session,
            state: state.into(),
            ..Default::default()
        };
        use v1::PoolMemberState::{Active, Cordoned, Draining};
        let away = vec![
            member("me", 1, Active),
            member("away", 0, Active),
            member("b", 2, Cordoned),
            member("c", 3, Draining),
        ];
        let mut pool = v1::PoolInfo { members: away, ..Default::default() };
        assert!(!has_successor(&pool, &"me".into()));
        pool.members.push(member("d", 4, Active));
        assert!(has_successor(&pool, &"me".into()));
    }
}
