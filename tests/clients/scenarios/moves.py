"""A client follows a failover, a recovery or a replacement of its cluster, says so, and keeps nothing that is outdated."""

from members import Member
from suite.actor import Actor
from suite.catalog import Sharing, scenario
from suite.clusters import Cluster, SingleMember
from suite.drivers import JAVA, RUST, TYPESCRIPT
from suite.neighborhoods import TwoSites, WithLookalikes
from suite.play import Play, encode
from suite.trace import eventually, expect

from .binding import LONG_OUTAGE, expect_only_in, until_discovered
from .cluster import NEEDS_ONLY_MEMBER
from .pools import POOL, found_pool
from .registry import STEADY_SESSION, register


async def fill(play: Play, actor: Actor, port: int) -> None:
    """Gives the actor's cluster a key, an instance, a leader and a shard's owner, which all show who wrote them."""
    await actor.put("/config/key", actor.name).returns()
    await register(play, actor, actor.name, port)
    await actor.call("campaign", "lead", name="/election", value=actor.name, unchecked=True).returns()
    await found_pool(actor)


async def open_views(play: Play, actor: Actor) -> None:
    await actor.call("cache", "cache", prefix="/config/").returns()
    await actor.call("resolve", "instances", service=play.service).returns()
    await actor.call("routes", "routes", pool=POOL).returns()
    await actor.call("observe", "leaders", name="/election").returns()


async def until_views_show(actor: Actor, writer: str, port: int) -> None:
    async def is_leader() -> bool:
        return bool((await actor.next("leaders").returns())["value"] == writer)

    await actor.sees("cache", records=[["/config/key", writer]])
    await actor.sees("instances", instances=[f"192.0.2.1:{port}"])
    await actor.sees("routes", "0", owner=writer)
    await eventually(is_leader, f"the leader {writer}")


async def open_watch(play: Play, actor: Actor) -> None:
    await actor.call("watch", "changes", prefix="/watched", after=await play.put("/start", "")).returns()
    await play.put("/watched", "1")
    await actor.next("changes").returns(events=[["/watched", "1"]])


@scenario(SingleMember, Sharing.OWN_CLUSTER, is_slow=True, not_in=NEEDS_ONLY_MEMBER)
async def views_read_again_after_the_cluster_is_founded_anew(play: Play) -> None:
    play.allowed_changes = {"replacement"}
    # The new cluster stays below the revisions that the views have seen.
    for number in range(50):
        await play.put("/state", str(number))
    old = await play.actor("old")
    await fill(play, old, 81)
    a = await play.actor("a")
    await open_views(play, a)
    await until_views_show(a, "old", 81)
    await open_watch(play, a)
    await a.lock("first").returns()
    await old.kill()

    # The client returns only when the pool exists again, because routes may end with their pool.
    a.network.refuse()
    await play.together("is founded anew", play.cluster.found_anew)
    play.forget_holds()
    await fill(play, await play.actor("new"), 82)
    await a.network.heal()

    await a.changes_cluster("replacement")
    await a.next("changes").fails("Rejected", code="COMPACTED")
    await until_views_show(a, "new", 82)
    await play.put("/config/key", "followed")
    await a.sees("cache", records=[["/config/key", "followed"]])
    await a.notice("lost", "first")
    await a.check("first").fails("NotHeld")
    await a.lock("second").returns()
    await a.put("/state", "current", guard="second").returns()
    await a.changes_cluster("replacement")


@scenario(WithLookalikes)
async def unpinned_client_follows_a_fresh_server_at_its_given_port(play: Play) -> None:
    play.allowed_changes = {"replacement"}
    cluster = play.cluster_as(WithLookalikes)
    a = await play.actor("a")
    await a.put("/old", "1").returns()
    await a.call("ephemeral", "key", key="/alive", value="yes").returns()
    old = await eventually(lambda: play.record("/alive"), "the ephemeral key")

    a.network.redirect(cluster.foreign.only_member)
    await a.get("/old").returns(value=None)
    await a.changes_cluster("replacement")
    await a.put("/new", "1").returns()
    await expect_only_in(play, "/new", cluster.foreign, cluster)
    # The session lasts longer than a step, so the client must have ended it by itself.
    new = await eventually(lambda: play.record("/alive", cluster.foreign), "the return of the ephemeral key")
    expect(new["owner"] != old["owner"], "the key has a new session")


@scenario(WithLookalikes, is_slow=True)
async def registration_returns_with_its_first_cluster(play: Play) -> None:
    play.allowed_changes = {"replacement"}
    cluster = play.cluster_as(WithLookalikes)
    a = await play.actor("a", session_timeout=STEADY_SESSION)
    # For each instance, its watch and its session race to the other cluster.
    instances = 24
    for number in range(instances):
        await register(play, a, f"instance-{number}", 81)
    keys = {"key": encode(f"/oarlock/services/{play.service}/"), "range_end": encode(f"/oarlock/services/{play.service}0")}

    async def owners_at(asked: Cluster) -> list[str]:
        response = await asked.request("/v1/api/Kv/Range", {"range": keys})
        return [record["owner"] for record in response.get("records", [])]

    async def has_all_instances(asked: Cluster, former_owners: list[str]) -> bool:
        return sum(owner not in former_owners for owner in await owners_at(asked)) == instances

    first_owners = await owners_at(cluster)
    a.network.redirect(cluster.foreign.only_member)
    await eventually(lambda: has_all_instances(cluster.foreign, []), "the instances in the other cluster")
    # The first cluster still has the records, under sessions that are two sessions old.
    a.network.redirect(cluster.only_member)
    await eventually(lambda: has_all_instances(cluster, first_owners), "the return of the instances")


@scenario(SingleMember, Sharing.OWN_CLUSTER, is_slow=True, not_in=NEEDS_ONLY_MEMBER)
async def pinned_client_follows_a_restore(play: Play) -> None:
    play.allowed_changes = {"recovery"}
    cluster = play.cluster

    def restore() -> None:
        cluster.only_member.kill()
        cluster.start_from(cluster.folder / "snapshot", "--pause=0")

    a = await play.actor("a", lineage=(await cluster.identity())["lineage"])
    await play.put("/config/key", "saved")
    await play.together("is saved", cluster.save_backup)
    await a.put("/config/key", "lost").returns()
    await a.put("/config/other", "lost").returns()
    await a.call("cache", "cache", prefix="/config/").returns()
    await a.sees("cache", records=[["/config/key", "lost"], ["/config/other", "lost"]])
    await open_watch(play, a)

    await play.together("is restored", restore)
    await a.changes_cluster("recovery")
    await a.next("changes").fails("Rejected", code="COMPACTED")
    await a.sees("cache", records=[["/config/key", "saved"]])
    await a.lock("first").returns()
    await a.put("/config/key", "followed", guard="first").returns()
    await a.sees("cache", records=[["/config/key", "followed"]])


async def expect_open_write_to_end_unknown(play: Play, successor: Cluster, change: str) -> None:
    play.allowed_changes = {change}
    a = await play.actor("a")
    await a.get("/count").returns()
    trap = a.network.lose_response_to(play.path("/count"))
    add = a.call("add", key="/count", delta=1)
    connection = await trap.sprung()
    # No repetition of the write may get its answer from the old cluster.
    a.network.refuse(spared=connection)
    await eventually(lambda: play.record("/count"), "the write's effect")
    a.network.redirect(successor.only_member)
    await a.network.heal()

    await add.fails("Unknown")
    await a.changes_cluster(change)
    await a.call("add", key="/count", delta=10).returns(value=10)


@scenario(WithLookalikes)
async def open_write_ends_unknown_after_a_replacement(play: Play) -> None:
    await expect_open_write_to_end_unknown(play, play.cluster_as(WithLookalikes).foreign, "replacement")


@scenario(WithLookalikes, drivers=(TYPESCRIPT, JAVA))
async def unread_watch_does_not_begin_in_a_replacement(play: Play) -> None:
    """These libraries open the stream only when the program reads it."""
    play.allowed_changes = {"replacement"}
    a = await play.actor("a")
    written = await a.put("/start", "").returns()
    await a.call("watch", "changes", prefix="/watched", after=written["revision"]).returns()
    a.network.refuse()
    a.network.redirect(play.cluster_as(WithLookalikes).foreign.only_member)
    await a.network.heal()

    await a.next("changes").fails("Rejected", code="COMPACTED")
    await a.changes_cluster("replacement")


@scenario(WithLookalikes, is_slow=True)
async def open_write_ends_unknown_after_a_recovery(play: Play) -> None:
    await expect_open_write_to_end_unknown(play, play.cluster_as(WithLookalikes).restored, "recovery")


@scenario(TwoSites, Sharing.OWN_CLUSTER, is_slow=True)
async def clients_return_to_their_site_after_its_failover(play: Play) -> None:
    play.allowed_changes = {"failover"}
    cluster = play.cluster_as(TwoSites)
    at_a = [cluster.members["n1"]]
    at_b = [cluster.members["b1"]]

    async def has_key(members: list[Member], key: str) -> bool:
        response = await cluster.request("/v1/api/Kv/Range", {"range": {"key": encode(play.path(key))}}, members)
        return bool(response.get("records"))

    a = await play.actor("a", servers=at_b, discover=True)
    await a.put("/config/key", "covered", covered=True).returns()
    await a.call("cache", "cache", prefix="/config/").returns()
    await until_discovered(a)

    # Site a still serves, and a moment without site b sends every client there. The failover loses what it does there.
    await play.together("loses the link between its sites", cluster.cut_peer_link)
    a.network.refuse()
    await a.put("/config/key", "lost").returns()
    await a.lock("first", unchecked=play.driver == RUST).returns()
    await a.call("ephemeral", "key", key="/alive", value="yes").returns()
    await a.network.heal()
    await play.together("fails over", lambda: cluster.oarlock("site", "failover", "b", "--pause=0", at=at_b))

    # No call fails at site a, so the client must look at its own site by itself.
    await a.changes_cluster("failover")
    await a.put("/after", "1").returns()
    expect(await has_key(at_b, "/after") and not await has_key(at_a, "/after"), "the write reaches only site b")
    await a.sees("cache", records=[["/config/key", "covered"]])
    await a.notice("lost", "first")
    await eventually(lambda: has_key(at_b, "/alive"), "the ephemeral key at site b")

    a.network.refuse()
    put = a.put("/later", "1")
    await put.keeps_waiting(LONG_OUTAGE)
    await a.network.heal()
    await put.returns()
    expect(not await has_key(at_a, "/later"), "the client never returns to the earlier timeline")
    await a.changes_cluster("failover")
