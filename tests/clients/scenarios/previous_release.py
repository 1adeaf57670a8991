"""Clients work with the members and the libraries of the previous release."""

import asyncio
import os
import sys

from members import Processes
from suite.catalog import Sharing, scenario
from suite.clusters import Cluster, DuringUpgrade
from suite.drivers import FALLBACK_DRIVERS, LEVEL_6_DRIVERS, PROGRAMS, prepare_previous_python
from suite.neighborhoods import PreviousRelease, PreviousReleaseWithNeighbor, PreviousReleaseWithPasswords
from suite.places import Place
from suite.play import Play
from suite.trace import eventually, expect

from .binding import LONG_OUTAGE, expect_only_in, until_discovered
from .cluster import NEEDS_ONLY_MEMBER
from .lifecycle import WORKS, ask_for_work, deploy_once, hold_everything
from .logins import use_every_feature
from .moves import open_watch
from .pools import SHARD, found_pool, join, until_members
from .queues import QUEUE, begun_items, enqueue, until_empty
from .registry import until_health


def restart_with_todays_program(cluster: Cluster) -> None:
    cluster.only_member.kill()
    cluster.only_member.command = [cluster.programs / "oarlockd"]
    cluster.found([cluster.only_member])
    cluster.wait_for_release_level()


@scenario(PreviousReleaseWithNeighbor, drivers=FALLBACK_DRIVERS)
async def every_feature_works(play: Play) -> None:
    await use_every_feature(play, await play.actor("a", discover=True))


@scenario(PreviousReleaseWithPasswords, drivers=FALLBACK_DRIVERS)
async def every_feature_works_with_a_password(play: Play) -> None:
    await use_every_feature(play, await play.actor("a", discover=True))


@scenario(PreviousReleaseWithNeighbor, drivers=FALLBACK_DRIVERS, is_slow=True)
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


@scenario(PreviousRelease, Sharing.OWN_CLUSTER, drivers=FALLBACK_DRIVERS, is_slow=True, not_in=NEEDS_ONLY_MEMBER)
async def upgrade_and_restart_are_no_change_of_the_cluster(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("first").returns()
    await open_watch(play, a)
    # The release level rises after the first restart, and is read from the disk after the second.
    for event in ("is upgraded", "restarts"):
        await play.together(event, lambda: restart_with_todays_program(play.cluster))
        await a.put("/watched", event, guard="first").returns()
        await a.next("changes").returns(events=[["/watched", event]])
        await a.check("first").returns()


@scenario(PreviousReleaseWithNeighbor, drivers=FALLBACK_DRIVERS)
async def deployment_repeats_no_work(play: Play) -> None:
    await deploy_once(play, await play.actor("old"), await play.actor("new"))


@scenario(DuringUpgrade, drivers=FALLBACK_DRIVERS)
async def deployment_repeats_no_work_before_the_level_has_risen(play: Play) -> None:
    await deploy_once(play, await play.actor("old"), await play.actor("new"))


@scenario(PreviousRelease, Sharing.OWN_CLUSTER, drivers=FALLBACK_DRIVERS, is_slow=True, not_in=NEEDS_ONLY_MEMBER)
async def work_that_began_before_the_upgrade_ends_after_it(play: Play) -> None:
    old = await play.actor("old")
    new = await play.actor("new")
    await hold_everything(play, old)
    await ask_for_work(play, new)
    await play.together("is upgraded", lambda: restart_with_todays_program(play.cluster))

    await old.release("lock").returns()
    await old.call("shutdown").returns(finished=True)
    for hold in WORKS:
        await old.finishes(hold)
    await until_health(play, "one", None)

    await enqueue(new, "later")
    for hold in ("term", SHARD, "worker/later"):
        await new.notice("started", hold)
    await new.call("shutdown").returns(finished=True)
    await until_empty(play)
    expect(begun_items([new]) == ["later"] and not new.printed("started", "run"), "neither the item nor the run begins again")


@scenario(PreviousRelease, Sharing.OWN_CLUSTER, drivers=LEVEL_6_DRIVERS, not_in=NEEDS_ONLY_MEMBER)
async def library_without_a_fallback_asks_for_the_upgrade(play: Play) -> None:
    a = await play.actor("a")
    for call in (a.put("/state", "1"), a.lock("first")):
        error = await call.fails("Invalid")
        expect("Upgrade all members" in error["message"], f"the message says what to do: {error['message']}")
    await play.together("is upgraded", lambda: restart_with_todays_program(play.cluster))
    await a.lock("second").returns()


@scenario(requirement="previous-release")
async def old_and_new_library_share_a_pool(play: Play) -> None:
    old = await play.actor("old", await asyncio.to_thread(prepare_previous_python, play.cluster.folder))
    new = await play.actor("new")
    await found_pool(new, linger=0.2)
    await join(old, linger=0.2)
    await until_members(play, 2)
    await new.call("leave", handle="member").returns()
    await old.notice("started", SHARD)

    await join(new)
    await until_members(play, 2)
    await old.call("leave", handle="member").returns()
    await new.notice("started", SHARD, number=2)


@scenario(requirement="previous-release", only_in=Place)
async def old_and_new_library_share_a_queue(play: Play) -> None:
    library = await asyncio.to_thread(prepare_previous_python, play.cluster.folder)
    new = await play.actor("new")
    endpoint = play.cluster.members["n1"].url
    command = [sys.executable, str(PROGRAMS / "python/previous_worker.py"), endpoint, play.path(QUEUE)]
    with Processes(logs=play.cluster.folder, environment=library.environment | {"OARLOCK_CONFIG": os.devnull}) as processes:
        new.call("work", "worker", queue=QUEUE, seconds=0.05)
        old = processes.spawn(play.service, command)
        log = play.cluster.folder / f"{play.service}.log"
        payloads = ["from-the-old-library"]

        async def both_have_worked() -> bool:
            burst = [f"mail-{len(payloads) + number}" for number in range(4)]
            payloads.extend(burst)
            await asyncio.gather(*(enqueue(new, payload) for payload in burst))
            await until_empty(play)
            return len(log.read_text().split()) >= 5 and len(begun_items([new])) >= 5

        async def has_ended() -> bool:
            return old.poll() is not None

        await eventually(both_have_worked, "five items at each worker")
        await new.call("shutdown").returns(finished=True)
        await play.oarlock("queue", "put", play.path(QUEUE), "last")
        await eventually(has_ended, "the end of the old worker")
    begun = log.read_text().split() + begun_items([new])
    expect(sorted(begun) == sorted([*payloads, "last"]), f"each item begins once; got {begun}")
