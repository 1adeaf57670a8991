//! Pools: the map of members and shards, one member, and the reasons for a shard's placement.

use super::or_suggestions;
use crate::address::{PageAddress, page};
use crate::error::{PageError, PageResult};
use crate::text::{command, counted, name, number, relative};
use crate::visit::{Visit, ask};
use crate::widgets::TableColumn::{Actions, Number, Text};
use crate::widgets::{
    LIST_BUDGET, PAGE_ROWS, PageContent, TABLE_BUDGET, Tone, commas, empty, facts, fitting, heading,
    heading_below, link, next_page, none, notice, optional, paged_table, section, session_link, short_table,
    state,
};
use bytes::Bytes;
use maud::{Markup, html};
use oarlock_state::pool::placement::{self, Exclusion, PlacementCandidate, PlacementObstacle};
use oarlock_types::Query;
use oarlock_types::auth::ResourceKind;
use oarlock_types::command::QueryReply;
use oarlock_types::pool::{
    PoolMemberInfo, PoolMemberState, PoolQuery, PoolReply, PoolState, PoolSummary, ShardInfo, ShardPrimary,
};
use std::collections::BTreeMap;

/// Bytes of markup for the shards of all members in the map.
const MAP_BUDGET: usize = 36 << 10;
/// Number of shards that are rendered for one member.
const SHARDS_MAX: usize = 512;

/// Returns the address of a pool's page.
pub fn pool_address(pool: &[u8]) -> PageAddress {
    page("pools").with("pool", pool)
}

/// Reads a page of pools, and tells whether more follow.
pub async fn summaries(
    visit: &Visit,
    prefix: Bytes,
    after: Bytes,
    limit: usize,
) -> PageResult<(Vec<PoolSummary>, bool)> {
    let query = Query::Pool(PoolQuery::List { prefix, after, limit: limit as u64 });
    ask!(visit, query, QueryReply::Pool(PoolReply::Listed { pools, more }) => (pools, more))
}

/// Reads the pool that the field `pool` names.
pub async fn requested_pool(visit: &Visit) -> PageResult<Box<PoolState>> {
    let query = Query::Pool(PoolQuery::State { pool: visit.query.required("pool")? });
    ask!(visit, query, QueryReply::Pool(PoolReply::State(pool)) => pool)
}

/// Finds the member that the field `instance` names.
pub fn requested_member<'p>(visit: &Visit, pool: &'p PoolState) -> PageResult<&'p PoolMemberInfo> {
    let instance = visit.query.required("instance")?;
    let member = pool.members.iter().find(|member| member.instance == instance);
    member.ok_or_else(|| PageError::Missing("The pool has no such member.".to_owned()))
}

/// Runs the planner beside the threads that serve clients, because a large pool takes a while.
pub async fn plan<T: Send + 'static>(
    pool: &PoolState,
    work: impl FnOnce(&PoolState) -> T + Send + 'static,
) -> PageResult<T> {
    let pool = pool.clone();
    tokio::task::spawn_blocking(move || work(&pool))
        .await
        .map_err(|_| oarlock_node::core::request::Refusal::ShuttingDown.into())
}

/// Renders the list.
pub async fn list(visit: &Visit) -> PageResult<PageContent> {
    let body = or_suggestions(visit, listing(visit).await, ResourceKind::Pool, ("pools", "pool")).await;
    let prefix = visit.query.bytes("prefix");
    let command = if prefix.is_empty() { command("pool ls", &[]) } else { command("pool ls", &[&prefix]) };
    Ok(PageContent { heading: heading(&[], html! { "Pools" }), body, command })
}

async fn listing(visit: &Visit) -> PageResult<Markup> {
    let prefix = visit.query.bytes("prefix");
    let (pools, more) = summaries(visit, prefix.clone(), visit.query.bytes("after"), PAGE_ROWS).await?;
    if pools.is_empty() {
        return Ok(empty(
            "There are no pools of shards. To create one, run:",
            "oarlock pool create carts --slots 16",
        ));
    }
    let row = |pool: &PoolSummary| {
        html! {
            td { (link("pools", "pool", &pool.pool)) }
            td { @match pool.shard_count.saturating_sub(pool.owned) {
                0 if pool.shard_count == 0 => { (state(Tone::Plain, "no shards")) }
                0 => { (state(Tone::Good, "all owned")) }
                unowned => { (state(Tone::Warning, &format!("{} without owner", number(unowned)))) }
            } }
            td.n { (number(pool.member_count)) }
            td.n { (number(pool.shard_count)) }
            td.n { (number(pool.moving)) }
        }
    };
    let rows: Vec<Markup> = pools.iter().map(row).collect();
    let columns = [Text("Pool"), Text("State"), Number("Members"), Number("Shards"), Number("Moving")];
    Ok(paged_table(("Pools", &columns), &rows, (more, 2 * TABLE_BUDGET), |last| {
        page("pools").with("prefix", &prefix).with("after", &pools[last].pool)
    }))
}

fn member_state(member: &PoolMemberInfo) -> Markup {
    match member.state {
        _ if member.session.0 == 0 => state(Tone::Bad, "away"),
        PoolMemberState::Active => state(Tone::Good, "active"),
        PoolMemberState::Cordoned => state(Tone::Plain, "cordoned"),
        PoolMemberState::Draining => state(Tone::Warning, "draining"),
    }
}

/// Groups the shards by their members, primaries before secondaries. Shards without an owner are under the empty name.
fn shards_by_member(pool: &PoolState) -> BTreeMap<&[u8], Vec<&ShardInfo>> {
    let mut map = BTreeMap::<&[u8], Vec<&ShardInfo>>::new();
    for shard in &pool.shards {
        map.entry(shard.primary.owner().map_or(&b""[..], |owner| &owner.instance)).or_default().push(shard);
    }
    for shard in &pool.shards {
        shard.secondaries.iter().for_each(|copy| map.entry(&copy.instance).or_default().push(shard));
    }
    map
}

/// Shows the shards of a member as links, and returns how many fit into the budget.
fn chips(pool: &PoolState, instance: &[u8], shards: &[&ShardInfo], budget: usize) -> (Markup, usize) {
    let chip = |shard: &&ShardInfo| {
        let (class, title) = match &shard.primary {
            _ if instance.is_empty() => (None, None),
            primary if primary.owner().is_none_or(|owner| owner.instance != instance) => {
                (Some("copy"), Some("secondary"))
            }
            ShardPrimary::Moving { .. } => (Some("moving"), Some("moving away")),
            _ => (None, None),
        };
        html! { a class=[class] title=[title] href=(pool_address(&pool.pool).with("shard", &shard.shard)) { (name(&shard.shard)) } }
    };
    let chips: Vec<Markup> = shards.iter().take(SHARDS_MAX.min(budget / 64 + 1)).map(chip).collect();
    let shown = fitting(&chips, budget);
    let markup = html! {
        div.chips {
            @for chip in &chips[..shown] { (chip) }
            @if shown < shards.len() { span.muted { "and " (number((shards.len() - shown) as u64)) " more" } }
            @if shards.is_empty() { (none()) }
        }
    };
    (markup, shown)
}

async fn may_drain(visit: &Visit, pool: &PoolState) -> bool {
    visit.offers_actions() && visit.may_write(ResourceKind::Pool, &pool.pool).await
}

fn drain_link(pool: &PoolState, member: &PoolMemberInfo, may_drain: bool) -> Markup {
    let address = page("pools/drain").with("pool", &pool.pool).with("instance", &member.instance);
    html! { @if may_drain && member.state != PoolMemberState::Draining { a.button href=(address) { "Drain" } } }
}

/// Renders a pool.
pub async fn detail(visit: &Visit) -> PageResult<PageContent> {
    let pool = requested_pool(visit).await?;
    let (may_drain, after) = (may_drain(visit, &pool).await, visit.query.bytes("after"));
    let map = shards_by_member(&pool);
    let members: Vec<&PoolMemberInfo> =
        pool.members.iter().filter(|member| member.instance > after).collect();
    let budget = MAP_BUDGET / (members.len().min(PAGE_ROWS) + 1);
    let row = |member: &&PoolMemberInfo| {
        let shards = map.get(&member.instance[..]).map_or(&[][..], Vec::as_slice);
        html! {
            td { a href=(pool_address(&pool.pool).with("instance", &member.instance)) { (name(&member.instance)) } }
            td { (member_state(member)) }
            td.wide { (chips(&pool, &member.instance, shards, budget).0) }
            td.n { (drain_link(&pool, member, may_drain)) }
        }
    };
    let rows: Vec<Markup> = members.iter().take(PAGE_ROWS).map(row).collect();
    let columns = [Text("Member"), Text("State"), Text("Shards"), Actions];
    let moving =
        pool.shards.iter().filter(|shard| matches!(shard.primary, ShardPrimary::Moving { .. })).count();
    let body = html! {
        @if pool.paused_until_ms > 0 {
            (notice(Tone::Warning, "Paused", html! { "Moves go on " (relative(pool.paused_until_ms)) ". " (name(&pool.pause_reason)) }))
        }
        (facts(&[
            ("Members", html! { (number(pool.members.len() as u64)) }),
            ("Shards", html! { (number(pool.shards.len() as u64)) }),
            ("Moving", html! { (moving) }),
            ("Secondaries of each shard", html! { (pool.policy.secondaries) }),
        ]))
        @if rows.is_empty() {
            (empty("The pool has no members. To join it, run:", &command("pool join --instance a", &[&pool.pool])))
        } @else {
            (paged_table(("Members", &columns), &rows, (members.len() > PAGE_ROWS, LIST_BUDGET), |last| {
                pool_address(&pool.pool).with("after", &members[last].instance)
            }))
        }
        @if let Some(unowned) = map.get(&b""[..]) {
            (section("Without an owner", Ok(chips(&pool, b"", unowned, budget.min(TABLE_BUDGET)).0)))
        }
    };
    let command = command("pool status --shards", &[&pool.pool]);
    Ok(PageContent { heading: heading_below("pools", "Pools", name(&pool.pool)), body, command })
}

/// Shows a heading with links to the list of pools and to one pool.
pub fn heading_in_pool(pool: &[u8], title: Markup) -> Markup {
    heading(&[(page("pools"), html! { "Pools" }), (pool_address(pool), name(pool))], title)
}

/// Renders a member of a pool.
pub async fn member(visit: &Visit) -> PageResult<PageContent> {
    let pool = requested_pool(visit).await?;
    let (member, may_drain) = (requested_member(visit, &pool)?, may_drain(visit, &pool).await);
    let all = shards_by_member(&pool).remove(&member.instance[..]).unwrap_or_default();
    let skip = visit.query.number::<usize>("skip")?.unwrap_or(0).min(all.len());
    let (chips, shown) = chips(&pool, &member.instance, &all[skip..], LIST_BUDGET);
    let address = pool_address(&pool.pool).with("instance", &member.instance);
    let body = html! {
        (facts(&[
            ("State", member_state(member)),
            ("Address", optional(&member.address)),
            ("Zone", optional(&member.zone)),
            ("Capacity", html! { (member.capacity) }),
            ("Session", session_link(member.session)),
        ]))
        (section(&counted(all.len() as u64, "shard"), Ok(chips)))
        @if skip + shown < all.len() { (next_page(&address.with_number("skip", (skip + shown) as u64), "Next page")) }
        p { (drain_link(&pool, member, may_drain)) }
    };
    let command = command("pool status --shards", &[&pool.pool]);
    Ok(PageContent { heading: heading_in_pool(&pool.pool, name(&member.instance)), body, command })
}

/// Renders a shard, with the reasons for its placement.
pub async fn shard(visit: &Visit) -> PageResult<PageContent> {
    let (pool, wanted) = (requested_pool(visit).await?, visit.query.required("shard")?);
    let shard = pool.shards.iter().find(|shard| shard.shard == wanted);
    let explanation = plan(&pool, move |pool| placement::explain(pool, &wanted)).await?;
    let (shard, explanation) =
        shard.zip(explanation).ok_or_else(|| PageError::Missing("The pool has no such shard.".to_owned()))?;
    let owner = shard.primary.owner();
    let rows: Vec<Markup> =
        explanation.candidates.iter().take(PAGE_ROWS).map(|one| candidate_row(shard, one)).collect();
    let columns = [
        Text("Member"),
        Text("Verdict"),
        Number("Fair share"),
        Number("Work without this shard"),
        Number("Work with it"),
    ];
    let body = html! {
        p.lead { @match &shard.primary {
            ShardPrimary::Owned(owner) => { b { (name(&owner.instance)) } " owns this shard." }
            ShardPrimary::Moving { from, to, .. } => {
                "This shard moves from " b { (name(&from.instance)) } " to " b { (name(to)) } "."
            }
            ShardPrimary::Withheld { instance, .. } => { "This shard waits for the return of " b { (name(instance)) } "." }
            ShardPrimary::Unassigned { .. } => { "This shard has no owner." }
        } }
        @for obstacle in &explanation.obstacles { (notice(Tone::Warning, "Stays", obstacle_text(*obstacle))) }
        (facts(&[
            ("Granted", owner.map_or_else(none, |owner| relative(owner.granted_ms))),
            ("Token", owner.map_or_else(none, |owner| html! { (owner.epoch.0) })),
            ("Work", html! { (number(explanation.work)) }),
            ("Pinned to", optional(shard.pin.clone().unwrap_or_default())),
        ]))
        @if !rows.is_empty() {
            (section("Who could own it", Ok(short_table("Candidates", &columns, &rows, explanation.candidates.len()))))
        }
    };
    let command = command("pool explain", &[&pool.pool, &shard.shard]);
    Ok(PageContent {
        heading: heading_in_pool(&pool.pool, html! { "Shard " (name(&shard.shard)) }),
        body,
        command,
    })
}

fn candidate_row(shard: &ShardInfo, candidate: &PlacementCandidate) -> Markup {
    let mut remarks: Vec<&str> = Vec::new();
    remarks.extend(
        shard.primary.owner().filter(|owner| owner.instance == candidate.instance).map(|_| "owns it"),
    );
    remarks.extend(candidate.excluded_by.iter().map(|exclusion| match exclusion {
        Exclusion::Away => "is away",
        Exclusion::Cordoned => "is cordoned",
        Exclusion::Draining => "is draining",
        Exclusion::PinnedElsewhere => "is not the pinned member",
    }));
    remarks.extend(
        candidate.secondary.map(|is_ready| if is_ready { "has a secondary" } else { "prepares a secondary" }),
    );
    remarks.extend(candidate.shares_zone.then_some("shares a zone with another copy"));
    remarks.extend(
        (candidate.over && candidate.excluded_by.is_empty()).then_some("has too much work with this shard"),
    );
    html! {
        td { (name(&candidate.instance)) }
        td.wide { @if remarks.is_empty() { "could own it" } (commas(remarks.iter().map(|remark| html! { (remark) }))) }
        td.n { (number(candidate.fair)) }
        td.n { (number(candidate.without)) }
        td.n { (number(candidate.with)) }
    }
}

fn obstacle_text(obstacle: PlacementObstacle) -> Markup {
    html! { @match obstacle {
        PlacementObstacle::Paused => { "The pool is paused." }
        PlacementObstacle::Retired => { "The shard is removed when its owner releases it." }
        PlacementObstacle::Withheld { until_ms: 0 } => { "Only an operator can give the shard to another member." }
        PlacementObstacle::Withheld { until_ms } => { "Another member can get the shard " (relative(until_ms)) "." }
        PlacementObstacle::Moving => { "The move under way must end first." }
        PlacementObstacle::PinUnavailable => { "The shard is pinned to an instance that cannot own it now." }
        PlacementObstacle::NoMember => { "No member may get a new shard." }
        PlacementObstacle::NoBudget => { "The shard should move, but the policy allows no further moves now." }
    } }
}
