//! Plans of the actions on sessions, locks, pools and keys.

use super::{ActionPlan, word_to_type};
use crate::address::page;
use crate::assets::fingerprint;
use crate::error::{PageError, PageResult};
use crate::pages::{difference, key, locks, pools, sessions};
use crate::text::{command, counted, name, relative};
use crate::visit::Visit;
use crate::widgets::TableColumn::Text;
use crate::widgets::{
    PAGE_ROWS, Tone, command_hint, commas, heading, heading_below, notice, session_link, short_table,
};
use bytes::Bytes;
use maud::{Markup, html};
use oarlock_node::core::request::WriteRequest;
use oarlock_state::pool::placement::{self, WhatIf};
use oarlock_types::auth::{Duty, MissingAccess, ResourceKind, Right};
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, Guard, KeyRange, KeyValue, KvOp, KvPut, KvTxn, TokenScope,
};
use oarlock_types::lock::{LockClaim, LockKind, LockOp};
use oarlock_types::pool::{PoolMemberState, PoolOp, ShardInfo};
use oarlock_types::{Command, Revision, SessionId};
use std::collections::BTreeMap;

/// Number of shards that the plan of a drain names for each new owner.
const SHARDS_IN_ROW: usize = 24;

/// Returns the comparison that a key was last changed in this revision; zero for a key that does not exist.
pub fn unchanged(key: &Bytes, revision: Revision) -> Compare {
    Compare {
        range: KeyRange::Key(key.clone()),
        target: CompareTarget::ModRevision(revision),
        op: CompareOp::Equal,
    }
}

/// Plans the end of the session `id`.
pub async fn end_session(visit: &Visit) -> PageResult<ActionPlan> {
    let session = SessionId(visit.query.required_number("id")?);
    let info = sessions::session(visit, session, true).await?;
    if !sessions::may_end(visit, &info).await {
        let missing = match info.principal.as_str() {
            "" => MissingAccess::Attached(Right::Write, session),
            _ => MissingAccess::Ownership(session),
        };
        return Err(visit.denial(missing).into());
    }
    let claims = sessions::claims(visit, session).await?;
    let tokens: Vec<_> =
        claims.iter().map(|(lock, claim)| (lock, claim.ticket, locks::grant_of(claim))).collect();
    let effects = html! {
        p.lead {
            "The client " @if !info.principal.is_empty() { "of " b { (name(&info.principal)) } " " }
            "loses everything below at once, and may not notice before its next keep-alive."
        }
        (sessions::effects_of_end(visit, &info).await?)
    };
    Ok(ActionPlan {
        heading: heading_below("sessions", "Sessions", html! { "End session " (session.0) "?" }),
        effects,
        button: "End session",
        basis: fingerprint(&(info.opened_ms, &info.attached, tokens)),
        typed: Some(session.to_string()),
        write: WriteRequest::of(Command::CloseSession { session }),
        back: page("sessions"),
        command: format!("oarlock session close {session}"),
    })
}

/// Plans to take the lock `name` away from the claim of `session` and `request`.
pub async fn revoke_lock(visit: &Visit) -> PageResult<ActionPlan> {
    if !visit.has_duty(Duty::Operation).await {
        return Err(visit.denial(MissingAccess::Duty(Duty::Operation)).into());
    }
    let (lock, session) = (visit.query.required("name")?, SessionId(visit.query.required_number("session")?));
    let claim = LockClaim { session, request: visit.query.required_number("request")? };
    let info = locks::describe(visit, &lock, 1).await?;
    let info = info.ok_or_else(|| PageError::Missing("Nobody holds this lock any more.".to_owned()))?;
    let holder = info.holders.iter().find(|holder| holder.claim == claim);
    let Some((holder, (token, granted_ms))) = holder.zip(holder.and_then(locks::grant_of)) else {
        let now = info.holders.first().map_or_else(
            || "Nobody holds it now".to_owned(),
            |now| {
                format!(
                    "Session {} holds it now ({})",
                    now.claim.session,
                    String::from_utf8_lossy(&now.metadata)
                )
            },
        );
        return Err(PageError::Missing(format!("This client no longer holds the lock. {now}.")));
    };
    let effects = html! {
        p.lead { (locks::sentence(&info)) }
        div.card {
            p { b { (locks::claimant(holder)) } " loses the lock that it got " (relative(granted_ms)) ", with token " (token) "." }
            @if let Some(next) = info.queue.first() { p { "Next in line is " b { (locks::claimant(next)) } "." } }
            p.muted { "The former holder may still be working. Only its writes that are guarded by the token are rejected." }
        }
    };
    let scope = if info.summary.kind == LockKind::Election { TokenScope::Election } else { TokenScope::Lock };
    let guards = vec![Guard { scope: scope(lock.clone()), token: Revision(token) }];
    let above = [(page("locks"), html! { "Locks" }), (locks::lock_address(&lock), name(&lock))];
    Ok(ActionPlan {
        heading: heading(&above, html! { "Take " (name(&lock)) " away?" }),
        effects,
        button: "Take away",
        basis: token,
        typed: Some(word_to_type(&lock)),
        write: WriteRequest {
            guards,
            ..WriteRequest::of(Command::Lock(LockOp::Revoke { name: lock.clone(), claim }))
        },
        back: locks::lock_address(&lock),
        command: command("lock revoke", &[&lock, format!("{session}/{}", claim.request).as_bytes()]),
    })
}

/// Plans to drain the member `instance` of `pool`.
pub async fn drain_member(visit: &Visit) -> PageResult<ActionPlan> {
    visit.check_write(ResourceKind::Pool, &visit.query.required("pool")?).await?;
    let pool = pools::requested_pool(visit).await?;
    let (instance, state) =
        (pools::requested_member(visit, &pool)?.instance.clone(), PoolMemberState::Draining);
    let change = [WhatIf::SetState { instance: instance.clone(), state }];
    let mut moves = pools::plan(&pool, move |pool| placement::simulate(pool, &change)).await?.transfers;
    moves.retain(|one| one.from.as_ref() == Some(&instance));
    let is_own = |shard: &&ShardInfo| shard.primary.owner().is_some_and(|owner| owner.instance == instance);
    let staying = pool.shards.iter().filter(is_own).count().saturating_sub(moves.len());
    let mut by_target = BTreeMap::<_, Vec<_>>::new();
    moves.iter().for_each(|one| by_target.entry(&one.to).or_default().push(&one.shard));
    let row = |(target, shards): (&&Bytes, &Vec<&Bytes>)| {
        html! {
            td { (name(target)) }
            td.wide {
                (commas(shards.iter().take(SHARDS_IN_ROW).map(name)))
                @if shards.len() > SHARDS_IN_ROW { " and " (shards.len() - SHARDS_IN_ROW) " more" }
            }
        }
    };
    let rows: Vec<Markup> = by_target.iter().take(PAGE_ROWS).map(row).collect();
    let effects = html! {
        p.lead { b { (name(&instance)) } " gets no new shards, and hands over " (counted(moves.len() as u64, "shard")) "." }
        @if pool.paused_until_ms > 0 { (notice(Tone::Warning, "Paused", html! { "No shard moves until the pool's pause ends." })) }
        @if staying > 0 {
            (notice(Tone::Warning, "Stays", html! {
                (counted(staying as u64, "shard")) ": pinned, already moving, or with nowhere to go."
            }))
        }
        @if !rows.is_empty() { (short_table("Moves", &[Text("New owner"), Text("Shards")], &rows, by_target.len())) }
        (command_hint("To undo it later", &command("pool activate", &[&pool.pool, &instance])))
    };
    Ok(ActionPlan {
        heading: pools::heading_in_pool(&pool.pool, html! { "Drain " (name(&instance)) "?" }),
        effects,
        button: "Drain",
        basis: pool.changed.0,
        typed: None,
        back: pools::pool_address(&pool.pool),
        command: command("pool drain", &[&pool.pool, &instance]),
        write: WriteRequest::of(Command::Pool(PoolOp::SetMemberState {
            pool: pool.pool.clone(),
            instance,
            state,
        })),
    })
}

/// Returns whether a key keeps its present session when an old value is put back, and the notice that says so.
fn lifetime_after_restore(old: &KeyValue, present: Option<&KeyValue>) -> (bool, Markup) {
    let present_owner = present.map_or(SessionId(0), |record| record.owner);
    match (old.owner, present_owner) {
        (SessionId(0), SessionId(0)) => (false, html! {}),
        // The old value was permanent. With the present session, it would be deleted when that ends.
        (SessionId(0), _) => {
            let text = html! {
                "The old value had no session. So the key no longer ends with session " (session_link(present_owner))
                ", and stays until somebody deletes it."
            };
            (false, notice(Tone::Plain, "Permanent", text))
        }
        // The old session has ended, or its client has given the key up.
        (_, SessionId(0)) => {
            let text = html! {
                "The old value belonged to a session. It comes back without one, and stays until somebody deletes it."
            };
            (false, notice(Tone::Warning, "Permanent", text))
        }
        _ => {
            let text = html! { "The key stays with session " (session_link(present_owner)) ", and is deleted when that ends." };
            (true, notice(Tone::Warning, "Temporary", text))
        }
    }
}

/// Plans to put the value back that `key` had at `revision`.
pub async fn restore_value(visit: &Visit) -> PageResult<ActionPlan> {
    let wanted = visit.query.required("key")?;
    visit.check_write(ResourceKind::Key, &wanted).await?;
    let old = key::requested_value(visit).await?;
    let present = visit.key_at(&wanted, Revision(0)).await?;
    let newest = key::changes(visit, &wanted, None, 1).await?.events.pop();
    let present_revision = present.as_ref().map_or(Revision(0), |record| record.mod_revision);
    let (keep_owner, lifetime) = lifetime_after_restore(&old, present.as_ref());
    let effects = html! {
        p.lead {
            @if let Some(event) = &newest {
                @if present.is_some() { "The present value was written by " } @else { "The key was deleted by " }
                b { (key::author(event)) } " in revision " (event.revision.0) ". "
            }
            "The key changes like this, and its history keeps both states:"
        }
        (difference::between(present.as_ref(), Some(&old)))
        (lifetime)
    };
    let put = KvPut { key: wanted.clone(), value: old.value.clone(), keep_owner, ..KvPut::default() };
    let txn = KvTxn {
        compare: vec![unchanged(&wanted, present_revision)],
        then: vec![KvOp::Put(put)],
        otherwise: Vec::new(),
    };
    let above = [(page("keys"), html! { "Keys" }), (key::key_address(&wanted), name(&wanted))];
    Ok(ActionPlan {
        heading: heading(&above, html! { "Put back the value of revision " (old.mod_revision.0) "?" }),
        effects,
        button: "Put back",
        basis: present
            .map(|record| record.mod_revision)
            .or(newest.map(|event| event.revision))
            .unwrap_or_default()
            .0,
        typed: None,
        write: WriteRequest::of(Command::Txn(txn)),
        back: key::key_address(&wanted),
        // `oarlock restore` takes a prefix, and would also change longer keys.
        command: String::new(),
    })
}
