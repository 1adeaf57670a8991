"""Locks, semaphores and elections without faults."""

from suite.actor import LOCK
from suite.catalog import scenario
from suite.drivers import ALL_DRIVERS
from suite.play import Play
from suite.trace import expect


@scenario(drivers=ALL_DRIVERS)
async def released_lock_is_fenced(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    first = await a.lock("first").returns()
    await a.check("first").returns()
    await a.call("check_token", hold="first").returns(valid=True)
    await a.put("/state", "first", guard="first").returns()
    await b.lock("refused", wait=0).fails("Rejected", code="TAKEN")
    await a.release("first").returns()
    await a.check("first").fails("NotHeld", cause="released")
    second = await b.lock("second", wait=0).returns()
    expect(second["token"] > first["token"], "tokens rise")
    await a.release("first").returns()
    await b.check("second").returns()
    await a.call("check_token", hold="first").returns(valid=False)
    await a.put("/state", "late", guard="first").fails("Rejected", code="FENCED")
    await a.call("delete", key="/state", guard="first").fails("Rejected", code="FENCED")
    await a.call("add", key="/count", delta=1, guard="first").fails("Rejected", code="FENCED")
    await a.call("cas", key="/state", expected="first", value="late", guard="first").fails("Rejected", code="FENCED")
    await a.call("txn", when=[], then=[["/state", "late"]], otherwise=[], guard="first").fails("Rejected", code="FENCED")
    await b.call("range", prefix="/").returns(records=[["/state", "first"]])


@scenario()
async def readers_share_and_a_writer_waits_for_all(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await a.call("read_lock", "reader1", name=LOCK).returns()
    await b.call("read_lock", "reader2", name=LOCK).returns()
    writer = a.call("write_lock", "writer", name=LOCK)
    await play.until_claims(holders=2, waiters=1)
    late_reader = b.call("read_lock", "reader3", name=LOCK)
    await play.until_claims(holders=2, waiters=2)
    await a.release("reader1").returns()
    await writer.keeps_waiting()
    await b.release("reader2").returns()
    await writer.returns()
    await late_reader.keeps_waiting()
    await a.release("writer").returns()
    await late_reader.returns()


@scenario()
async def semaphore_counts_weights(play: Play) -> None:
    a = await play.actor("a")
    await a.call("semaphore", "two", name=LOCK, capacity=3, weight=2).returns()
    await a.call("semaphore", "one", name=LOCK, capacity=3, weight=1).returns()
    waiter = a.call("semaphore", "waiter", name=LOCK, capacity=3, weight=2)
    await play.until_claims(holders=2, waiters=1)
    await a.release("one").returns()
    await waiter.keeps_waiting()
    await a.release("two").returns()
    await waiter.returns()


@scenario()
async def highest_priority_leads_next(play: Play) -> None:
    a = await play.actor("a")
    await a.call("leader", name=LOCK).returns(value=None)
    await a.campaign("first").returns()
    low = a.campaign("low", priority=1)
    await play.until_claims(holders=1, waiters=1)
    high = a.campaign("high", priority=2)
    await play.until_claims(holders=1, waiters=2)
    await a.call("proclaim", hold="first", value="proclaimed").returns()
    await a.call("leader", name=LOCK).returns(value="proclaimed")
    await a.release("first").returns()
    await high.returns()
    await a.call("leader", name=LOCK).returns(value="high")
    await low.keeps_waiting()


@scenario(drivers=ALL_DRIVERS)
async def close_frees_locks_and_ends_calls(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await a.lock("first").returns()
    await b.lock("other", name="/other").returns()
    waiter = a.lock("waiter", name="/other")
    successor = b.lock("second")
    await play.until_claims(holders=1, waiters=1, name="/other")
    await a.call("close").returns()
    await waiter.fails("Closed")
    await successor.returns()
    await a.check("first").fails("NotHeld", cause="closed")
    await a.get("/state").fails("Closed")
    await a.lock("late").fails("Closed")
    await play.until_claims(holders=1, waiters=0, name="/other")
