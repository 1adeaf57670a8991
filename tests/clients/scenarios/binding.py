"""A client finds the cluster that its settings mean, and no other cluster attracts it."""

import asyncio
import itertools
import time

from suite.actor import LOCK, Actor
from suite.catalog import scenario
from suite.clusters import Cluster
from suite.neighborhoods import BesideDevelopmentCluster, WithLookalikes
from suite.obstacles import Balancer
from suite.play import Play
from suite.proxy import AnswerBarrier
from suite.trace import Json, eventually, expect, within_step

# Seconds that outlast the outage after which a client may follow another cluster, and its next survey.
LONG_OUTAGE = 7


async def until_wrong_cluster(actor: Actor) -> Json:
    """Writes until that fails with WRONG_CLUSTER. A short timeout may end a call before the client knows the cause."""

    async def refusal() -> Json | None:
        error = await actor.put("/refused", "1").fails(("NotProposed", "Unknown"))
        return error if (error["error"], error.get("code")) == ("NotProposed", "WRONG_CLUSTER") else None

    return await eventually(refusal, f"WRONG_CLUSTER from {actor.name}")


async def until_discovered(actor: Actor) -> None:
    """Gives a client time to ask for the members, which it may do in the background."""
    await actor.get("/any").returns()
    await asyncio.sleep(2)
    await actor.get("/any").returns()


async def expect_only_in(play: Play, key: str, cluster: Cluster, *others: Cluster) -> None:
    for other in others:
        expect(await play.record(key, other) is None, f"{key} does not reach the cluster at port {other.only_member.port}")
    expect(await play.record(key, cluster) is not None, f"{key} reaches the client's cluster")


@scenario(BesideDevelopmentCluster, is_slow=True)
async def interrupted_tunnel_leads_to_no_foreign_cluster(play: Play) -> None:
    cluster = play.cluster_as(BesideDevelopmentCluster)
    own, foreign = await cluster.identity(), await cluster.foreign.identity()
    expect(own["cluster_id"] == foreign["cluster_id"], "equal settings give both clusters the same id")
    leader = await play.actor("leader", discover=True)
    standby = await play.actor("standby", discover=True)
    await leader.campaign("first").returns()
    second = standby.campaign("second")
    await play.until_claims(holders=1, waiters=1)
    await asyncio.gather(until_discovered(leader), until_discovered(standby))

    leader.network.refuse()
    standby.network.refuse()
    put = leader.put("/state", "1")
    await put.keeps_waiting(LONG_OUTAGE)
    await second.keeps_waiting(0)
    await leader.network.heal()
    await standby.network.heal()

    await put.returns()
    await expect_only_in(play, "/state", cluster, cluster.foreign)
    expect(cluster.wiretap.has_had_callers, "clients have asked at the advertised address")
    for secret in ("with: spaces", "uthorization", play.path("/state"), play.path(LOCK)):
        expect(not cluster.wiretap.has_seen(secret), f"{secret!r} does not reach the foreign cluster")
    await leader.check("first").returns()
    await leader.release("first").returns()
    await second.returns()


@scenario(WithLookalikes, is_slow=True)
async def copies_attract_nobody_through_discovery(play: Play) -> None:
    cluster = play.cluster_as(WithLookalikes)
    a = await play.actor("a", discover=True)
    await until_discovered(a)
    a.network.refuse()
    put = a.put("/state", "1")
    # Only the background surveys ask all addresses here, and the first may come too early for a recovery.
    await put.keeps_waiting(2 * LONG_OUTAGE)
    await a.network.heal()
    await put.returns()
    await expect_only_in(play, "/state", cluster, *cluster.lookalikes)


@scenario(WithLookalikes, is_slow=True)
async def copies_at_given_endpoints_attract_nobody_while_production_serves(play: Play) -> None:
    cluster = play.cluster_as(WithLookalikes)
    own, restored = await cluster.identity(), await cluster.restored.identity()
    expect(int(restored["timeline"]) > int(own.get("timeline", 0)), "the restored copy has the later timeline")
    a = await play.actor("a", servers=[cluster.only_member] * 3)
    await a.lock("first").returns()

    # Production moves from one endpoint to the next, so that the client has to choose again and again.
    servers = [cluster.restored.only_member, cluster.rehearsal.only_member, cluster.only_member]
    for turn in range(3):
        for link, server in zip(a.network.links, servers[turn:] + servers[:turn], strict=True):
            link.redirect(server)
        await a.put(f"/state{turn}", "1").returns()
        await expect_only_in(play, f"/state{turn}", cluster, *cluster.lookalikes)
        await asyncio.sleep(LONG_OUTAGE / 3)
    await a.put("/state", "1", guard="first").returns()
    await a.check("first").returns()


async def start_among_lookalikes(play: Play, name: str, own_endpoints: int, **settings: float) -> tuple[Actor, AnswerBarrier]:
    """Starts a client whose first endpoint is foreign, and answers first."""
    cluster = play.cluster_as(WithLookalikes)
    lineages = [(await each.identity())["lineage"] for each in (cluster, cluster.foreign)]
    network = await play.network(name, [cluster.foreign.only_member, *[cluster.only_member] * own_endpoints])
    barrier = network.answer_together(*lineages)
    return await play.start_driver(name, network, {"endpoints": play.place.endpoints(network), **settings}), barrier


@scenario(WithLookalikes)
async def new_client_takes_the_most_frequent_cluster(play: Play) -> None:
    cluster = play.cluster_as(WithLookalikes)
    await play.put("/name", "production")
    numbers = itertools.count()

    # On a loaded machine, the client itself may read the answers too late, or in another order. So it gets several chances.
    async def client_of_production() -> Actor | None:
        actor, barrier = await start_among_lookalikes(play, f"a{next(numbers)}", own_endpoints=2)
        get = actor.get("/name")
        await within_step(barrier.has_opened.wait(), "a question at each endpoint")
        await barrier.remove()
        is_production = (await get.returns())["value"] == "production"
        await actor.get("/name").returns()
        if is_production and actor.logged(f"WARN.*:{actor.network.links[0].port.number}"):
            return actor
        await actor.kill()
        return None

    a = await eventually(client_of_production, "a client that takes production, and warns of the other cluster")
    await a.put("/state", "1").returns()
    await expect_only_in(play, "/state", cluster, cluster.foreign)


@scenario(WithLookalikes)
async def tie_between_two_clusters_is_an_error(play: Play) -> None:
    # The redirection at the end may cut off one answer of a survey. The client then takes the foreign cluster first.
    play.allowed_changes = {"replacement"}
    cluster = play.cluster_as(WithLookalikes)
    numbers = itertools.count()

    async def refused_client() -> Actor | None:
        actor, barrier = await start_among_lookalikes(play, f"a{next(numbers)}", own_endpoints=1, timeout=3)
        answer = await actor.put(f"/{actor.name}", "1").answer()
        await barrier.remove()
        if (answer.get("error"), answer.get("code")) == ("NotProposed", "WRONG_CLUSTER"):
            return actor
        await actor.kill()
        return None

    a = await eventually(refused_client, "WRONG_CLUSTER from a new client")
    for candidate in (cluster, cluster.foreign):
        expect(await play.record(f"/{a.name}", candidate) is None, "the write has no effect")
    # The error is not for good.
    a.network.redirect(cluster.only_member)
    await a.reach_cluster()


@scenario(WithLookalikes)
async def pinned_lineage_outvotes_the_other_endpoints(play: Play) -> None:
    cluster = play.cluster_as(WithLookalikes)
    lineage = (await cluster.identity())["lineage"]
    servers = [cluster.foreign.only_member, cluster.foreign.only_member, cluster.only_member]
    a = await play.actor("a", servers=servers, lineage=lineage.upper())
    await a.put("/state", "1").returns()
    await expect_only_in(play, "/state", cluster, cluster.foreign)


@scenario(WithLookalikes, is_slow=True)
async def pinned_client_follows_no_replacement(play: Play) -> None:
    cluster = play.cluster_as(WithLookalikes)
    lineage = (await cluster.identity())["lineage"]
    a = await play.actor("a", lineage=lineage, timeout=2)
    await a.reach_cluster()
    a.network.redirect(cluster.rehearsal.only_member)
    error = await until_wrong_cluster(a)
    address = f":{a.network.links[0].port.number}"
    for part in (address, lineage, (await cluster.rehearsal.identity())["lineage"]):
        expect(part in error["message"], f"the message has {part}: {error['message']}")

    end = time.monotonic() + LONG_OUTAGE
    while time.monotonic() < end:
        await until_wrong_cluster(a)
    expect(await play.record("/refused", cluster.rehearsal) is None, "no write reaches the rehearsal")
    a.network.redirect(cluster.only_member)
    await a.reach_cluster()


@scenario(WithLookalikes, requirement="haproxy")
async def member_refuses_a_call_that_is_meant_for_another_cluster(play: Play) -> None:
    cluster = play.cluster_as(WithLookalikes)
    # Each question of the client gets the right answer. Only the foreign member can see that the calls go astray.
    balancer = cluster.own(Balancer.of_requests(cluster.folder, cluster.only_member, cluster.foreign.only_member))
    await asyncio.to_thread(balancer.start)
    a = await play.actor("a", servers=[balancer], timeout=2)
    await until_wrong_cluster(a)
    expect(await play.record("/refused", cluster.foreign) is None, "the foreign member executes nothing")
    a.network.redirect(cluster.only_member)
    await a.reach_cluster()
