"""An instance's own drain ends with its session."""

import asyncio

from suite.actor import Actor
from suite.catalog import scenario
from suite.drivers import PYTHON, prepare_previous_python
from suite.play import SHORT_SESSION, Play, encode
from suite.trace import eventually

from .lifecycle import FOR_EVER

# Names of pools, and policies under which a pool remembers a member whose session has expired.
REMEMBERING_POOLS = {"waiting": "--reassign-delay=1h", "delayed": "--lock-delay=3s", "sticky": "--sticky=true"}


async def own_shards_that_never_stop(play: Play, actor: Actor) -> None:
    for pool, policy in REMEMBERING_POOLS.items():
        await play.oarlock("pool", "create", play.path(pool), "--slots=1", policy)
    for pool in REMEMBERING_POOLS:
        await actor.call("join_pool", pool, pool=f"/{pool}", instance="a", linger=FOR_EVER).returns()
        await actor.notice("started", f"{pool}/0")


async def kill_and_expect_shards_after_restart(play: Play, old: Actor) -> None:
    new = await play.actor("new")
    await old.kill()
    for pool in REMEMBERING_POOLS:
        new.call("join_pool", pool, pool=f"/{pool}", instance="a")
    for pool in REMEMBERING_POOLS:
        await new.notice("started", f"{pool}/0")


async def member_states(play: Play, pool: str) -> list[str]:
    response = await play.api("Pools/Describe", pool=encode(play.path(pool)))
    return [member.get("state", "ACTIVE") for member in response["described"].get("members", [])]


@scenario(is_slow=True)
async def instance_that_is_killed_while_it_drains_gets_shards_again(play: Play) -> None:
    old = await play.actor("old", session_timeout=2 * SHORT_SESSION)
    await own_shards_that_never_stop(play, old)
    old.terminate()
    for pool in REMEMBERING_POOLS:
        await old.notice("stop", f"{pool}/0")
    await kill_and_expect_shards_after_restart(play, old)


@scenario(drivers=(PYTHON,), is_slow=True, requirement="previous-release")
async def drain_of_the_previous_library_ends_with_its_session(play: Play) -> None:
    driver = await asyncio.to_thread(prepare_previous_python, play.cluster.folder)
    old = await play.actor("old", driver, session_timeout=2 * SHORT_SESSION)
    await own_shards_that_never_stop(play, old)
    for pool in REMEMBERING_POOLS:
        old.call("leave", handle=pool)

    async def drains_everywhere() -> bool:
        return all(["DRAINING" in "".join(await member_states(play, pool)) for pool in REMEMBERING_POOLS])

    await eventually(drains_everywhere, "the drains")
    await kill_and_expect_shards_after_restart(play, old)
