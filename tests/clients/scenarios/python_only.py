"""Forks, which only Python has, and blocked event loops. The driver `gevent` plays scenarios of the other files."""

from suite.actor import LOCK
from suite.catalog import scenario
from suite.drivers import ASYNCIO, EVENT_LOOP_DRIVERS, PYTHON, TYPESCRIPT
from suite.play import SHORT_SESSION, Play


@scenario(drivers=(PYTHON,))
async def child_of_a_fork_neither_holds_nor_releases_the_lock(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("first").returns()
    second = a.lock("second")
    await play.until_claims(holders=1, waiters=1)
    await a.call("fork", hold="first", name=LOCK, key="/state").returns(cause="forked", lock="TAKEN", put="ok")
    await a.get("/state").returns(value="child")
    await a.put("/state", "parent", guard="first").returns()
    await a.check("first").returns()
    await a.release("first").returns()
    await second.returns()


@scenario(drivers=(ASYNCIO,), is_slow=True)
async def blocked_event_loop_keeps_its_lock(play: Play) -> None:
    a = await play.actor("a", session_timeout=8)
    await a.lock("first").returns()
    await a.call("block", seconds=11).returns()
    await a.check("first").returns()
    await a.put("/state", "still mine", guard="first").returns()


@scenario(drivers=EVENT_LOOP_DRIVERS, is_slow=True)
async def loss_during_a_blocked_event_loop_is_reported_afterwards(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await a.lock("first").returns()
    a.network.hold()
    block = a.call("block", seconds=SHORT_SESSION + 2)
    await b.lock("second").returns()
    await block.returns()
    await a.loses("first", "unconfirmed")


@scenario(drivers=(TYPESCRIPT,))
async def check_after_a_blocked_event_loop_fails_before_any_timer(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await a.lock("first", unchecked=True).returns()
    # Both lines wait in the pipe, so the driver answers the check in the same turn of its loop.
    await a.pause()
    a.call("block", seconds=SHORT_SESSION + 1)
    check = a.check("first")
    a.resume()
    await b.lock("second").returns()
    await check.fails("NotHeld", cause="unconfirmed")
    await a.put("/state", "late", guard="first").fails("Rejected", code="FENCED")
