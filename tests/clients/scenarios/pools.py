"""The work on a shard runs at one member at a time."""

from typing import Any

from suite.actor import Actor
from suite.catalog import scenario
from suite.drivers import ALL_DRIVERS
from suite.play import SHORT_SESSION, Play, encode
from suite.trace import eventually, expect

POOL = "/pool"
# The hold for the only shard of the pool, in every actor.
SHARD = "member/0"


async def join(actor: Actor, instance: str | None = None, **options: Any) -> None:
    await actor.call("join_pool", "member", pool=POOL, instance=instance or actor.name, **options).returns()


async def found_pool(actor: Actor, **options: Any) -> int:
    """Creates a pool with one shard, and returns the epoch with which the actor owns it."""
    await actor.call("create_pool", name=POOL, slots=1).returns()
    await join(actor, **options)
    return int((await actor.notice("started", SHARD))["token"])


async def until_members(play: Play, count: int) -> None:
    async def have_joined() -> bool:
        response = await play.api("Pools/Describe", pool=encode(play.path(POOL)))
        return len(response["described"].get("members", [])) == count

    await eventually(have_joined, f"{count} members of the pool")


@scenario(drivers=ALL_DRIVERS)
async def planned_move_waits_for_the_old_work(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    epoch = await found_pool(a, linger=1)
    await b.call("routes", "routes", pool=POOL).returns()
    await b.sees("routes", "0", owner="a")
    await join(b, prepare=True)
    await until_members(play, 2)
    await a.put("/state", "a", guard=SHARD).returns()
    await play.oarlock("pool", "move", play.path(POOL), "0", "b")
    started = await b.notice("started", SHARD)
    stopped = await a.notice("stopped", SHARD)
    prepared = await b.notice("prepared", SHARD)
    expect(prepared["at"] < stopped["at"] < started["at"], "b prepares, a's work returns, and then b's begins")
    expect(started["token"] > epoch, "epochs rise")
    await a.put("/state", "late", guard=SHARD).fails("Rejected", code="FENCED")
    await b.put("/state", "b", guard=SHARD).returns()
    await b.sees("routes", "0", owner="b")


@scenario()
async def leaving_member_hands_its_shard_over(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await found_pool(a, linger=0.5)
    await join(b)
    await until_members(play, 2)
    await a.call("leave", handle="member").returns()
    stopped = await a.notice("stopped", SHARD)
    started = await b.notice("started", SHARD)
    expect(stopped["at"] < started["at"], "a's work returns before b's begins")
    await a.call("routes", "routes", pool=POOL).returns()
    await a.sees("routes", "0", owner="b")
    await b.call("leave", handle="member").returns()
    await b.notice("stopped", SHARD)
    await a.sees("routes", "0", owner=None)


@scenario()
async def forced_shard_is_fenced_and_its_work_stops(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    epoch = await found_pool(a, linger=0.5)
    await join(b)
    await until_members(play, 2)
    play.allow_taking_away()
    await play.oarlock("pool", "force", play.path(POOL), "0")
    stopped = await a.notice("stopped", SHARD)
    expect(stopped["cause"] == "forced", f"the cause is forced; got {stopped['cause']}")

    async def new_runs() -> list[Actor]:
        return [actor for actor in (a, b) if any(run["token"] > epoch for run in actor.printed("started"))]

    (owner,) = await eventually(new_runs, "work with a new epoch")
    await owner.put("/state", "current", guard=SHARD).returns()


@scenario()
async def member_joins_again_after_its_session_expired(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await found_pool(a)
    a.network.hold()
    await join(b)
    taken_over = await b.notice("started", SHARD)
    stopped = await a.notice("stopped", SHARD)
    expect(stopped["cause"] == "unconfirmed", f"the cause is unconfirmed; got {stopped['cause']}")
    await a.network.heal()
    await b.call("leave", handle="member").returns()
    again = await a.notice("started", SHARD, number=2)
    expect(again["token"] > taken_over["token"], "epochs rise")


@scenario()
async def work_resumes_when_the_session_is_confirmed_again(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    await found_pool(a)
    await a.lock("witness").returns()
    (claim,) = await play.until_claims(holders=1, waiters=0)
    async with play.keeping_alive(claim["session"]):
        a.network.refuse()
        await a.notice("stopped", SHARD)
        await a.network.heal()
        await a.notice("started", SHARD, number=2)
        await a.put("/state", "current", guard=SHARD).returns()


@scenario()
async def restarted_member_waits_until_its_name_is_free(play: Play) -> None:
    old = await play.actor("old", session_timeout=SHORT_SESSION)
    new = await play.actor("new")
    epoch = await found_pool(old)
    await old.kill()
    await join(new, instance="old")
    started = await new.notice("started", SHARD)
    expect(started["token"] > epoch, "epochs rise")


@scenario()
async def join_outlasts_the_validity_of_its_session(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    await a.call("create_pool", name=POOL, slots=1).returns()
    await a.lock("witness").returns()
    (claim,) = await play.until_claims(holders=1, waiters=0)
    async with play.keeping_alive(claim["session"]):
        a.network.refuse()
        joined = a.call("join_pool", "member", pool=POOL, instance="a")
        await a.loses("witness", "unconfirmed")
        await a.network.heal()
        await joined.returns()
        await a.notice("started", SHARD)
