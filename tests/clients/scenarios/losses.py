"""A holder hears of its loss, and stops believing in its lock before another gets it."""

import asyncio

from suite.actor import LOCK
from suite.catalog import scenario
from suite.drivers import ALL_DRIVERS
from suite.play import SHORT_SESSION, Play
from suite.proxy import Direction
from suite.trace import expect

# The causes of a loss whose session has timed out. The client's timer and the server's answer race.
TIMED_OUT = ("unconfirmed", "expired")


@scenario(drivers=ALL_DRIVERS)
async def paused_leader_is_fenced(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await a.campaign("first").returns()
    second = b.campaign("second")
    await a.pause()
    await second.returns()
    # The check waits in the pipe, and so races with the client's timer.
    check = a.check("first")
    a.resume()
    await check.fails("NotHeld", cause=TIMED_OUT)
    await a.loses("first", *TIMED_OUT)
    await a.put("/state", "late", guard="first").fails("Rejected", code="FENCED")
    await a.release("first").returns()
    await b.check("second").returns()


@scenario(drivers=ALL_DRIVERS)
async def holder_that_is_cut_off_is_fenced(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await a.lock("first").returns()
    a.network.hold()
    await b.lock("second").returns()
    await a.loses("first", "unconfirmed")
    await a.network.heal()
    await a.put("/state", "late", guard="first").fails("Rejected", code="FENCED")
    third = a.lock("third")
    await b.release("second").returns()
    await third.returns()


@scenario(drivers=ALL_DRIVERS)
async def timer_reports_a_loss_that_nobody_checks(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    await a.lock("first", unchecked=True).returns()
    a.network.hold()
    await a.loses("first", "unconfirmed")


@scenario(is_slow=True)
async def late_keep_alive_responses_do_not_extend_validity(play: Play) -> None:
    # The delay is below a sixth of the timeout, after which a client gives a keep-alive up.
    a = await play.actor("a", session_timeout=6)
    b = await play.actor("b")
    await a.lock("first").returns()
    second = b.lock("second")
    a.network.delay_responses(0.7)
    await asyncio.sleep(3)
    a.network.hold(Direction.REQUESTS)
    await second.returns()
    await a.loses("first", *TIMED_OUT)


@scenario()
async def response_that_waited_during_a_pause_confirms_nothing(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await a.lock("first").returns()
    second = b.lock("second")
    a.network.delay_responses(0.3)
    await asyncio.sleep(0.5)
    await a.network.next_request()
    await asyncio.sleep(0.1)
    await a.pause()
    # The keep-alive's response reaches the socket, and the news of the session's end does not.
    await asyncio.sleep(0.7)
    a.network.hold()
    await second.returns()
    a.resume()
    await a.loses("first", *TIMED_OUT)
    await asyncio.sleep(0.3)


@scenario()
async def unconfirmed_lock_is_lost_for_good_but_stays_taken(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await a.lock("first").returns()
    (claim,) = await play.until_claims(holders=1, waiters=0)
    async with play.keeping_alive(claim["session"]):
        a.network.refuse()
        await a.loses("first", "unconfirmed")
        await a.network.heal()
        # A new grant shows that the session is confirmed again.
        await a.lock("other", name="/other").returns()
        (other,) = await play.until_claims(holders=1, waiters=0, name="/other")
        expect(other["session"] == claim["session"], "the session continues")
        await a.check("first").fails("NotHeld", cause="unconfirmed")
        second = b.lock("second")
        await second.keeps_waiting(0.5)
        await a.put("/state", "the server decides", guard="first").returns()
        await a.release("first").returns()
        await second.returns()


@scenario()
async def revoked_holder_hears_why(play: Play) -> None:
    a = await play.actor("a")
    await play.until_following_claims(a)
    await a.lock("first").returns()
    await a.lock("other", name="/other").returns()
    second = a.lock("second")
    claim, _ = await play.until_claims(holders=1, waiters=1)
    await play.revoke(claim)
    await a.loses("first", "revoked")
    await second.returns()
    await a.put("/state", "late", guard="first").fails("Rejected", code="FENCED")
    await a.release("first").returns()
    await a.put("/state", "current", guard="second").returns()
    await a.check("other").returns()


@scenario()
async def preempted_leader_does_not_stay_a_candidate(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await play.until_following_claims(a)
    await a.campaign("low", priority=1).returns()
    play.allow_taking_away()
    await b.campaign("high", priority=2, preempt=True).returns()
    await a.loses("low", "preempted")
    await a.put("/state", "late", guard="low").fails("Rejected", code="FENCED")
    # The server has put the claim back into the queue, but no program waits for it.
    await play.until_claims(holders=1, waiters=0)
    await b.release("high").returns()
    await b.call("leader", name=LOCK).returns(value=None)


@scenario()
async def session_that_an_operator_closes_is_replaced(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("first").returns()
    (claim,) = await play.until_claims(holders=1, waiters=0)
    await play.oarlock("session", "close", claim["session"])
    await a.loses("first", "closed", "expired")
    await a.lock("second").returns()
    await a.put("/state", "current", guard="second").returns()


@scenario()
async def lock_delay_follows_a_killed_holder(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await a.lock("first", lock_delay=600).returns()
    await a.kill()
    await play.until_claims(holders=0, waiters=0)
    await b.lock("second", wait=0).fails("Rejected", code="TAKEN")


@scenario(is_slow=True)
async def lock_is_held_for_five_timeouts(play: Play) -> None:
    timeout = 8
    a = await play.actor("a", session_timeout=timeout)
    await a.lock("first").returns()
    # A call that waits must not keep the keep-alives from being sent.
    waiter = a.lock("waiter")
    await asyncio.sleep(2 * timeout)
    a.network.cut()
    await waiter.keeps_waiting(3 * timeout)
    await a.check("first").returns()
    await a.put("/state", "still mine", guard="first").returns()
