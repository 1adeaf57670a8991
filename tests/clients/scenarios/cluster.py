"""Clients outlast the faults of members and sites."""

import asyncio
import json
import re
from typing import Any

from suite.actor import Actor
from suite.catalog import Sharing, scenario
from suite.clusters import ApiError, Cluster, DuringUpgrade, SingleMember, WithShortElections
from suite.drivers import FALLBACK_DRIVERS, RUST
from suite.neighborhoods import TwoSites
from suite.places import AtFollowingSite, BehindBalancer, Place
from suite.play import Play
from suite.trace import expect

NEEDS_ONLY_MEMBER: dict[type[Place], str] = {AtFollowingSite: "it replaces the data of a cluster's only member"}


def kill_leader(cluster: Cluster) -> None:
    statuses: list[dict[str, Any]] = json.loads(cluster.oarlock("status", "--output=json"))
    # The status also lists the members of a foreign cluster at an advertised address.
    endpoints = [status["endpoint"] for status in statuses if status.get("role") == "leader"]
    (leader,) = [member for member in cluster.members.values() if member.url in endpoints]
    leader.kill()


@scenario(Cluster, Sharing.OWN_CLUSTER)
async def locks_and_watches_survive_a_killed_leader(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("first").returns()
    second = a.lock("second")
    await play.until_claims(holders=1, waiters=1)
    await a.call("watch", "changes", prefix="/count", after=await play.put("/start", "")).returns()
    values: list[int] = []
    killed = asyncio.create_task(play.together("loses its leader", lambda: kill_leader(play.cluster)))
    while not killed.done():
        values.append((await a.call("add", key="/count", delta=1, guard="first").returns())["value"])
        await asyncio.sleep(0.05)
    await killed
    values.append((await a.call("add", key="/count", delta=1, guard="first").returns())["value"])
    expect(values == list(range(1, len(values) + 1)), f"every add counts once; got {values}")
    for value in values:
        await a.next("changes").returns(events=[["/count", str(value)]])
    await a.check("first").returns()
    await a.release("first").returns()
    await second.returns()


@scenario(WithShortElections, Sharing.OWN_CLUSTER, is_slow=True)
async def without_a_quorum_locks_are_lost_and_waiters_wait(play: Play) -> None:
    def kill_two() -> None:
        play.cluster.members["n2"].kill()
        play.cluster.members["n3"].kill()

    a = await play.actor("a", session_timeout=8, timeout=5)
    b = await play.actor("b")
    await a.lock("first").returns()
    second = b.lock("second")
    await play.until_claims(holders=1, waiters=1)
    await play.together("loses its quorum", kill_two)
    await a.put("/state", "no quorum").fails(("Unknown", "NotProposed"))
    await a.loses("first", "unconfirmed")
    await second.keeps_waiting()
    await play.together("gets its quorum back", play.cluster.members["n2"].start)
    await b.put("/other", "served").returns()
    await a.check("first").fails("NotHeld", cause="unconfirmed")
    await a.release("first").answer()
    await second.returns()


@scenario(TwoSites, Sharing.OWN_CLUSTER, is_slow=True)
async def covered_write_survives_a_failover(play: Play) -> None:
    leading = play.cluster.members["n1"]
    following = play.cluster.members["b1"]
    play.allowed_changes = {"failover"}
    a = await play.actor("a")
    hasty = await play.actor("hasty", servers=[leading], timeout=3)
    await hasty.reach_cluster()
    # In Rust, the lock comes back after the failover, with a new token. Its checks would then break the invariant.
    await a.lock("first", unchecked=play.driver == RUST).returns()
    (claim,) = await play.until_claims(holders=1, waiters=0)
    await play.together("loses the following site", following.kill)
    await hasty.put("/order", "uncertain", covered=True).fails("Unknown")
    covered = a.put("/order", "paid", covered=True)
    await covered.keeps_waiting()
    await play.together("gets the following site back", following.start)
    await covered.returns()
    await a.put("/order", "shipped", covered=True).returns()

    def fail_over() -> None:
        leading.kill()
        play.cluster.oarlock("site", "failover", "b", "--pause=0")

    await play.together("fails over", fail_over)
    await a.get("/order").returns(value="shipped")
    await a.changes_cluster("failover")
    if play.driver == RUST:
        await a.notice("lost", "first")
    else:
        await a.loses("first", "expired")
    await a.lock("other", name="/other").returns()
    (other,) = await play.until_claims(holders=1, waiters=0, name="/other")
    # Only the Rust client keeps its session after a failover. The others let it expire, and open a new one.
    expect((other["session"] == claim["session"]) == (play.driver == RUST), "only Rust keeps its session")
    await a.put("/order", "closed", guard="other", covered=True).returns()


async def pause_left_ms(play: Play, method: str) -> int:
    try:
        await play.api(method, session="1")
    except ApiError as error:
        if found := re.search(r'"paused for (\d+) ms: ', str(error)):
            return int(found[1])
    return 0


@scenario(SingleMember, Sharing.OWN_CLUSTER, is_slow=True, not_in=NEEDS_ONLY_MEMBER)
async def default_timeouts_outlast_the_pause_after_a_restore(play: Play) -> None:
    founder = await play.actor("founder")
    await founder.call("create_pool", name="/pool", slots=1).returns()
    await founder.kill()
    await play.together("is restored", lambda: play.cluster.restore("--pause=1h"))
    left_ms = await pause_left_ms(play, "Sessions/Close")
    expect(3_600_000 < left_ms <= 4_050_000, f"the pause lasts an eighth longer than ordered; got {left_ms} ms")

    a = await play.actor("a", timeout=None, session_timeout=12)
    calls = [a.lock("try", name="/other", wait=0), a.campaign("lead")]
    join = a.call("join_pool", "member", pool="/pool", instance="a")
    default_timeout = asyncio.create_task(asyncio.sleep(12))
    hasty = await play.actor("hasty", timeout=2)
    await hasty.reach_cluster()
    await hasty.lock("limited", name="/third", wait=0).fails(("Unknown", "NotProposed"))
    await hasty.call("close").answer()
    await default_timeout
    for call in calls:
        await call.keeps_waiting(0)
    # A client that leaves its member at each refusal opens hundreds.
    expect(a.network.accepted_connections < 20, f"a keeps its connections; it opened {a.network.accepted_connections}")
    expect(0 < await pause_left_ms(play, "Sessions/KeepAlive") < left_ms - 10_000, "the rest of the pause shrinks")

    await play.together("ends its pause", lambda: play.cluster.oarlock("site", "resume"))
    for call in calls:
        await call.returns()
    await a.put("/state", "1", guard="try").returns()
    await join.returns()
    await a.notice("started", "member/0")


@scenario(DuringUpgrade, Sharing.OWN_CLUSTER, FALLBACK_DRIVERS, not_in={BehindBalancer: "a client must reach one given member"})
async def member_of_the_previous_release_serves(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("first").returns()
    second = a.lock("second")
    await a.call("add", key="/count", delta=1, guard="first").returns(value=1)
    await a.release("first").returns()
    await second.returns()
    only_old = await play.actor("only-old", servers=[play.cluster.members["n1"]])
    await only_old.lock("old", name="/other", wait=0).returns()
    await only_old.call("add", key="/count", delta=1, guard="old").returns(value=2)


@scenario(only_in=Place)
async def discovery_finds_the_other_members(play: Play) -> None:
    a = await play.actor("a", servers=[play.cluster.members["n1"]], discover=True)
    await a.put("/state", "1").returns()
    # A client may ask for the members in the background.
    await asyncio.sleep(3)
    await a.get("/state").returns()
    a.network.refuse()
    await a.put("/state", "2").returns()


@scenario(sharing=Sharing.MIXED_DRIVERS, is_slow=True)
async def all_drivers_compete_for_one_lock(play: Play) -> None:
    rounds = 8
    actors = [await play.actor(driver, driver) for driver in play.available_drivers]

    async def count(actor: Actor, thread: int) -> None:
        for number in range(rounds):
            hold = f"turn{thread}-{number}"
            await actor.lock(hold).returns()
            if play.random.random() < 0.2:
                play.random.choice(actors).network.cut()
            value = (await actor.get("/count").returns())["value"]
            await actor.check(hold).returns()
            await actor.put("/count", str(int(value or 0) + 1), guard=hold).returns()
            await actor.release(hold).returns()

    threads = [asyncio.create_task(count(actor, thread)) for actor in actors for thread in range(2)]
    try:
        await asyncio.gather(*threads)
    finally:
        for thread in threads:
            thread.cancel()
    await actors[0].get("/count").returns(value=str(rounds * len(threads)))
    await play.until_claims(holders=0, waiters=0)
