"""A caller that gives up leaves no claim behind. Sessions are long here, so only the client can remove one."""

import asyncio

from suite.actor import Call
from suite.catalog import scenario
from suite.drivers import ALL_DRIVERS
from suite.play import Play
from suite.proxy import Direction


async def give_up(call: Call) -> None:
    """Cancels a request for a lock, and releases the lock if the grant came first."""
    if "ok" in await call.cancel():
        await call.actor.release(call.request["as"]).returns()


@scenario(drivers=ALL_DRIVERS)
async def timeout_leaves_the_queue(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("first").returns()
    await a.lock("impatient", wait=1).fails("Rejected", code="TAKEN")
    await play.until_claims(holders=1, waiters=0)
    await a.release("first").returns()
    await a.lock("second", wait=40).returns()


@scenario(drivers=ALL_DRIVERS)
async def cancellation_leaves_the_queue(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("first").returns()
    second = a.lock("second", cancellable=True)
    await play.until_claims(holders=1, waiters=1)
    await second.cancel()
    await second.fails("Cancelled")
    await play.until_claims(holders=1, waiters=0)
    await a.check("first").returns()


@scenario()
async def cancellation_during_a_grant_releases_the_lock(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await a.lock("first").returns()
    second = b.lock("second", cancellable=True)
    await play.until_claims(holders=1, waiters=1)
    b.network.hold()
    await a.release("first").returns()
    third = a.lock("third")
    await play.until_claims(holders=1, waiters=1)
    await second.cancel()
    await second.fails("Cancelled")
    await b.network.heal()
    await third.returns()


@scenario()
async def cancellation_during_a_release_still_releases(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await a.lock("first").returns()
    second = b.lock("second")
    a.network.refuse()
    release = a.release("first", cancellable=True)
    await release.keeps_waiting(1)
    await a.call("cancel", target=release.request["id"]).returns()
    await a.network.heal()
    await release.answer()
    await second.returns()


@scenario()
async def release_that_times_out_continues_in_the_background(play: Play) -> None:
    a = await play.actor("a", timeout=2)
    b = await play.actor("b")
    await a.lock("first").returns()
    second = b.lock("second")
    a.network.refuse()
    await a.release("first").answer()
    await a.check("first").fails("NotHeld", cause="released")
    await second.keeps_waiting()
    await a.network.heal()
    await second.returns()


@scenario()
async def acquire_that_arrives_after_its_caller_gave_up_is_undone(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("other", name="/other").returns()
    trap = a.network.withhold_request_with("late-candidate")
    late = a.campaign("late-candidate", cancellable=True)
    await trap.sprung()
    await give_up(late)
    # The client has time to send its own cancellation, which finds no claim.
    await a.get("/state").returns()
    await asyncio.sleep(2)
    await trap.deliver()
    await play.until_claims(holders=0, waiters=0)


@scenario()
async def cancellation_before_the_response_to_acquire_releases_the_lock(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("other", name="/other").returns()
    a.network.hold(Direction.RESPONSES)
    first = a.lock("first", cancellable=True)
    await first.keeps_waiting(0.5)
    await first.cancel()
    await first.fails("Cancelled")
    await a.network.heal()
    await asyncio.sleep(0.5)
    await play.until_claims(holders=0, waiters=0)


@scenario()
async def cancellations_at_random_moments_leave_nothing(play: Play) -> None:
    a = await play.actor("a")
    for number in range(20):
        call = a.lock(f"turn{number}", cancellable=True)
        await asyncio.sleep(play.random.uniform(0, 0.02))
        await give_up(call)
    await a.lock("last").returns()
    await play.until_claims(holders=1, waiters=0)
