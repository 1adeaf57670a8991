"""Clients work with members of the previous release."""

from suite.catalog import Sharing, scenario
from suite.neighborhoods import PreviousRelease, PreviousReleaseWithNeighbor, PreviousReleaseWithPasswords
from suite.play import Play

from .binding import LONG_OUTAGE, expect_only_in, until_discovered
from .cluster import NEEDS_ONLY_MEMBER
from .logins import use_every_feature
from .moves import open_watch


@scenario(PreviousReleaseWithNeighbor)
async def every_feature_works(play: Play) -> None:
    await use_every_feature(play, await play.actor("a", discover=True))


@scenario(PreviousReleaseWithPasswords)
async def every_feature_works_with_a_password(play: Play) -> None:
    await use_every_feature(play, await play.actor("a", discover=True))


@scenario(PreviousReleaseWithNeighbor, is_slow=True)
async def other_cluster_is_followed_only_at_a_given_endpoint(play: Play) -> None:
    play.allowed_changes = {"replacement"}
    cluster = play.cluster_as(PreviousReleaseWithNeighbor)
    a = await play.actor("a", discover=True)
    await until_discovered(a)
    a.network.refuse()
    put = a.put("/state", "1")
    await put.keeps_waiting(LONG_OUTAGE)
    await a.network.heal()
    await put.returns()
    await expect_only_in(play, "/state", cluster, cluster.foreign)

    await open_watch(play, a)
    a.network.redirect(cluster.foreign.only_member)
    await a.get("/state").returns(value=None)
    await a.next("changes").fails("Rejected", code="COMPACTED")


@scenario(PreviousRelease, Sharing.OWN_CLUSTER, is_slow=True, not_in=NEEDS_ONLY_MEMBER)
async def upgrade_and_restart_are_no_change_of_the_cluster(play: Play) -> None:
    cluster = play.cluster

    def restart() -> None:
        cluster.only_member.kill()
        cluster.only_member.command = [cluster.programs / "oarlockd"]
        cluster.found([cluster.only_member])
        cluster.wait_for_release_level()

    a = await play.actor("a")
    await a.lock("first").returns()
    await open_watch(play, a)
    # The release level rises after the first restart, and is read from the disk after the second.
    for event in ("is upgraded", "restarts"):
        await play.together(event, restart)
        await a.put("/watched", event, guard="first").returns()
        await a.next("changes").returns(events=[["/watched", event]])
        await a.check("first").returns()
