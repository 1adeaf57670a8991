"""A write happens at most once, and its error says whether it may have happened."""

import asyncio
from typing import Any

from suite.actor import Actor, Call
from suite.catalog import scenario
from suite.drivers import ALL_DRIVERS
from suite.play import Play
from suite.proxy import Direction, Trap
from suite.trace import eventually, expect


async def put_into(trap: Trap, actor: Actor) -> Call:
    """Returns a put that the trap has caught. On a loaded machine, a short timeout may end one before it is sent."""

    async def caught() -> Call | None:
        put = actor.put("/state", trap.text)
        outcomes: list[asyncio.Future[Any]] = [trap.caught, put.answered]
        await asyncio.wait(outcomes, return_when=asyncio.FIRST_COMPLETED)
        return put if trap.caught.done() else None

    return await eventually(caught, f"a request with {trap.text!r}")


@scenario(drivers=ALL_DRIVERS)
async def add_whose_response_is_lost_happens_once(play: Play) -> None:
    a = await play.actor("a")
    trap = a.network.lose_response_to(play.path("/count"))
    add = a.call("add", key="/count", delta=1)
    await trap.sprung()
    await add.returns(value=1)
    await a.get("/count").returns(value="1")


@scenario()
async def cas_whose_connection_breaks_reports_its_success(play: Play) -> None:
    a = await play.actor("a")
    trap = a.network.lose_response_to("only-once")
    cas = a.call("cas", key="/owner", expected=None, value="only-once")
    connection = await trap.sprung()
    await eventually(lambda: play.record("/owner"), "the first attempt's effect")
    connection.cut()
    await cas.returns(succeeded=True)


@scenario()
async def late_copy_of_a_write_has_no_effect(play: Play) -> None:
    a = await play.actor("a")
    trap = a.network.withhold_request_with("older-value")
    await a.put("/state", "older-value").returns()
    await a.put("/state", "newer-value").returns()
    await trap.deliver()
    await a.get("/state").returns(value="newer-value")


@scenario(is_slow=True)
async def write_that_arrives_after_its_deadline_has_no_effect(play: Play) -> None:
    async def log_time() -> int:
        return int((await play.api("Cluster/ListMembers"))["header"]["log_time_ms"])

    a = await play.actor("a", timeout=2)
    await a.reach_cluster()
    trap = a.network.withhold_request_with("late-value")
    put = await put_into(trap, a)
    connection = await trap.sprung()
    a.network.refuse(spared=connection)
    await put.fails("Unknown")
    # The deadline is the timeout and 5 s after the start of the call, which has used up the timeout.
    deadline = await log_time() + 7000

    async def has_passed() -> bool:
        return await log_time() > deadline

    await eventually(has_passed, "the write's deadline")
    await trap.deliver()
    expect(await play.record("/state") is None, "the late write has no effect")


@scenario()
async def own_idempotency_key_protects_a_new_client(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    key = play.service.rjust(16, "x")
    await a.call("add", key="/count", delta=5, idempotency_key=key).returns(value=5)
    await b.call("add", key="/count", delta=5, idempotency_key=key).returns(value=5)
    await b.call("add", key="/count", delta=5).returns(value=10)


@scenario()
async def reused_idempotency_key_keeps_its_result_with_a_warning(play: Play) -> None:
    a = await play.actor("a")
    key = play.service.rjust(16, "y")
    first = await a.put("/first", "1", idempotency_key=key).returns()
    await a.put("/first", "1", idempotency_key=key).returns(revision=first["revision"])
    expect(await play.record("/first") is not None and not a.logged("idempotency"), "a repeated request gets no warning")
    await a.put("/second", "2", idempotency_key=key).returns(revision=first["revision"])
    await a.logs("idempotency")
    expect(await play.record("/second") is None, "the other request has no effect")


@scenario()
async def silent_member_is_left(play: Play) -> None:
    a = await play.actor("a")
    await a.put("/state", "first-value").returns()
    await a.get("/state").returns(value="first-value")
    a.network.silence_member_that_sent("first-value")
    await a.call("add", key="/count", delta=1).returns(value=1)
    await a.lock("held").returns()
    await a.network.heal()
    await a.call("add", key="/count", delta=1).returns(value=2)


@scenario()
async def write_without_any_response_is_unknown(play: Play) -> None:
    a = await play.actor("a", timeout=3)
    await a.reach_cluster()
    # A client that has to identify a member first would send nothing without responses.
    put = await put_into(a.network.lose_response_to("surely-sent"), a)
    a.network.hold(Direction.RESPONSES)
    await put.fails("Unknown")
    await eventually(lambda: play.record("/state"), "the write's effect")


@scenario()
async def refusals_after_a_lost_response_leave_the_write_unknown(play: Play) -> None:
    a = await play.actor("a", timeout=3)
    await a.reach_cluster()
    trap = a.network.lose_response_to("maybe-written")
    put = await put_into(trap, a)
    connection = await trap.sprung()
    a.network.refuse(spared=connection)
    await put.fails("Unknown")


@scenario()
async def write_that_was_never_sent_is_not_proposed(play: Play) -> None:
    # Discovery could open a connection, on which the write would leave before the proxy has closed it.
    a = await play.actor("a", timeout=2, discover=False)
    a.network.refuse()
    await a.put("/state", "never").fails("NotProposed")
    await a.network.heal()
    await a.reach_cluster()
    expect(await play.record("/state") is None, "the write has no effect")


@scenario(drivers=ALL_DRIVERS)
async def concurrent_adds_count_once_while_connections_break(play: Play) -> None:
    a = await play.actor("a")
    await a.get("/count").returns(value=None)
    adds = []
    for _ in range(4):
        adds += [a.call("add", key="/count", delta=1) for _ in range(8)]
        await asyncio.sleep(play.random.uniform(0.005, 0.1))
        a.network.cut()
    values = [(await add.returns())["value"] for add in adds]
    expect(sorted(values) == list(range(1, len(adds) + 1)), f"each add gets a number of its own; got {sorted(values)}")
    await a.get("/count").returns(value=str(len(adds)))
