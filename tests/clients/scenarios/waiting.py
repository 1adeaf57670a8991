"""A waiter gets its lock in its turn, whatever happens meanwhile."""

import asyncio

from suite.catalog import Sharing, scenario
from suite.clusters import SingleMember
from suite.drivers import ALL_DRIVERS
from suite.play import SHORT_SESSION, Play
from suite.proxy import Direction
from suite.trace import expect


@scenario()
async def waiters_are_served_in_order(play: Play) -> None:
    actors = [await play.actor("a"), await play.actor("b")]
    turns = []
    for number in range(5):
        actor = actors[number % 2]
        turns.append((actor, f"turn{number}", actor.lock(f"turn{number}")))
        await play.until_claims(holders=1, waiters=number)
    for actor, hold, call in turns:
        await call.returns()
        await actor.put("/state", hold, guard=hold).returns()
        await actor.release(hold).returns()


@scenario(drivers=ALL_DRIVERS)
async def two_threads_of_one_client_exclude_each_other(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("first").returns()
    await a.lock("refused", wait=0).fails("Rejected", code="TAKEN")
    second = a.lock("second")
    await second.keeps_waiting()
    await play.until_claims(holders=1, waiters=1)
    await a.release("first").returns()
    await second.returns()
    await a.put("/state", "late", guard="first").fails("Rejected", code="FENCED")
    await a.put("/state", "current", guard="second").returns()


@scenario()
async def grant_overtakes_the_response_to_acquire(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await a.campaign("first").returns()
    await b.lock("other", name="/other").returns()
    b.network.lose_response_to("second-leader")
    second = b.campaign("second-leader")
    await play.until_claims(holders=1, waiters=1)
    await a.release("first").returns()
    # The repeated request gets the stored response, which says that the claim waits.
    await second.returns()
    await play.until_claims(holders=1, waiters=0)
    await b.put("/state", "current", guard="second-leader").returns()


@scenario()
async def release_just_after_acquire_is_not_missed(play: Play) -> None:
    actors = [await play.actor("a"), await play.actor("b")]
    await actors[0].lock("turn0").returns()
    for number in range(1, 16):
        acquire = actors[number % 2].lock(f"turn{number}")
        await asyncio.sleep(play.random.uniform(0, 0.01))
        await actors[(number - 1) % 2].release(f"turn{number - 1}").returns()
        await acquire.returns()


@scenario(SingleMember, Sharing.OWN_CLUSTER)
async def grant_and_loss_are_found_after_a_compaction(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await a.lock("other1", name="/other").returns()
    await b.lock("revoked").returns()
    await b.lock("kept", name="/kept").returns()
    waiter = b.lock("other2", name="/other")
    await play.until_claims(holders=1, waiters=1, name="/other")
    b.network.refuse()
    await a.release("other1").returns()
    (claim,) = await play.until_claims(holders=1, waiters=0)
    await play.revoke(claim)
    await play.put("/state", "later")
    await play.compact()
    await b.network.heal()
    await waiter.returns()
    await b.loses("revoked", "unobserved")
    await b.check("kept").returns()


@scenario()
async def waiter_queues_again_after_its_session_expired(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b", session_timeout=SHORT_SESSION)
    await a.lock("first").returns()
    second = b.lock("second")
    _, old = await play.until_claims(holders=1, waiters=1)
    await b.pause()
    await play.until_claims(holders=1, waiters=0)
    b.resume()
    _, new = await play.until_claims(holders=1, waiters=1)
    expect(new["session"] != old["session"], "the waiter has a new session")
    await a.release("first").returns()
    await second.returns()


@scenario()
async def waiter_that_an_operator_removes_hears_why(play: Play) -> None:
    a = await play.actor("a")
    await play.until_following_claims(a)
    await a.lock("first").returns()
    second = a.lock("second")
    _, claim = await play.until_claims(holders=1, waiters=1)
    await play.revoke(claim)
    await second.fails("NotHeld", cause="revoked")
    await a.check("first").returns()


@scenario()
async def wait_outlasts_an_outage_longer_than_the_timeout(play: Play) -> None:
    a = await play.actor("a", timeout=2)
    await a.reach_cluster()
    a.network.refuse()
    first = a.lock("first")
    await first.keeps_waiting(3)
    await a.network.heal()
    await first.returns()
    await play.until_claims(holders=1, waiters=0)


@scenario()
async def claim_with_an_unknown_outcome_does_not_block_its_own_call(play: Play) -> None:
    a = await play.actor("a", timeout=2)
    await a.lock("other", name="/other").returns()
    a.network.hold(Direction.RESPONSES)
    first = a.lock("first")
    await first.keeps_waiting(3.5)
    await a.network.heal()
    await first.returns()
    await play.until_claims(holders=1, waiters=0)
    await a.check("first").returns()


@scenario(is_slow=True)
async def grant_waits_until_the_session_is_confirmed(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b", session_timeout=SHORT_SESSION)
    await a.lock("first").returns()
    await b.lock("witness", name="/witness").returns()
    second = b.lock("second")
    _, claim = await play.until_claims(holders=1, waiters=1)
    async with play.keeping_alive(claim["session"]):
        # A stream that stays open still brings the grant.
        b.network.hold(Direction.REQUESTS)
        await b.loses("witness", "unconfirmed")
        await a.release("first").returns()
        await second.keeps_waiting(1)
        await b.network.heal()
        await second.returns()
        await b.put("/state", "current", guard="second").returns()


@scenario(is_slow=True)
async def grant_that_arrives_after_the_session_expired_is_ignored(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b", session_timeout=SHORT_SESSION)
    await a.lock("first").returns()
    second = b.lock("second")
    await play.until_claims(holders=1, waiters=1)
    await second.keeps_waiting(0.5)
    await b.pause()
    await a.release("first").returns()
    # The grant reaches b's socket, and the news of the session's end does not.
    await asyncio.sleep(0.5)
    b.network.hold()
    third = await a.lock("third").returns()
    b.resume()
    await second.keeps_waiting(1)
    await b.network.heal()
    await play.until_claims(holders=1, waiters=1)
    await a.release("third").returns()
    expect((await second.returns())["token"] > third["token"], "the waiter gets a new grant")


@scenario()
async def waiter_leaves_a_silent_member(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await a.lock("first").returns()
    await b.put("/state", "any-value").returns()
    second = b.lock("second")
    await play.until_claims(holders=1, waiters=1)
    await b.get("/state").returns()
    b.network.silence_member_that_sent("any-value")
    await a.release("first").returns()
    await second.returns()
