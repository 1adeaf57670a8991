"""An instance's own drain ends with its session, and waits for no silent member."""

from suite.catalog import scenario
from suite.drivers import RUST
from suite.play import SHORT_SESSION, Play
from suite.trace import expect

from .lifecycle import FOR_EVER
from .pools import SHARD, found_pool, join, until_members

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


@scenario(drivers=(RUST,))
async def handover_leaves_a_silent_member(play: Play) -> None:
    """Rust gets the pool's events on the session's stream, which has a connection of its own."""
    a = await play.actor("a")
    b = await play.actor("b")
    await found_pool(a)
    await join(b)
    await until_members(play, 2)
    await a.put("/state", "any-value").returns()
    await a.get("/state").returns()

    a.network.silence_member_that_sent("any-value")
    shutdown = a.call("shutdown")
    stop = await a.notice("stop", SHARD)
    expect(stop["at"] - shutdown.sent_at < 6e9, "the drain begins before the pings of HTTP/2 fail, which takes 8 s")
    await a.finishes(SHARD)
    await b.notice("started", SHARD)
