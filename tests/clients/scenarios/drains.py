"""An instance's own drain ends with its session."""

from suite.catalog import scenario
from suite.play import SHORT_SESSION, Play

from .lifecycle import FOR_EVER

# Names of pools, and policies under which a pool remembers a member whose session has expired.
REMEMBERING_POOLS = {"waiting": "--reassign-delay=1h", "delayed": "--lock-delay=3s", "sticky": "--sticky=true"}


@scenario(is_slow=True)
async def instance_that_is_killed_while_it_drains_gets_shards_again(play: Play) -> None:
    for pool, policy in REMEMBERING_POOLS.items():
        await play.oarlock("pool", "create", play.path(pool), "--slots=1", policy)
    old = await play.actor("old", session_timeout=2 * SHORT_SESSION)
    new = await play.actor("new")
    for pool in REMEMBERING_POOLS:
        await old.call("join_pool", pool, pool=f"/{pool}", instance="a", linger=FOR_EVER).returns()
        await old.notice("started", f"{pool}/0")

    old.terminate()
    for pool in REMEMBERING_POOLS:
        await old.notice("stop", f"{pool}/0")
    await old.kill()

    for pool in REMEMBERING_POOLS:
        new.call("join_pool", pool, pool=f"/{pool}", instance="a")
    for pool in REMEMBERING_POOLS:
        await new.notice("started", f"{pool}/0")
