"""One worker at a time has an item, and a finished item never comes back."""

import asyncio
from collections.abc import Sequence
from typing import Any

from suite.actor import Actor
from suite.catalog import Sharing, scenario
from suite.drivers import JAVA, RUST, TYPESCRIPT
from suite.play import SHORT_SESSION, Play
from suite.trace import eventually, expect

QUEUE = "/queue"


async def enqueue(actor: Actor, payload: str, **options: Any) -> None:
    await actor.call("enqueue", queue=QUEUE, payload=payload, **options).returns()


def begun_items(actors: Sequence[Actor]) -> list[str]:
    """Returns the payload of each attempt, in the order of their starts."""
    attempts = [started for actor in actors for started in actor.printed("started") if started["hold"].startswith("worker")]
    return [started["hold"].partition("/")[2] for started in sorted(attempts, key=lambda started: started["at"])]


async def until_keys(play: Play, part: str, count: int) -> None:
    """Waits until a part of the queue, such as `items` or `dead`, has that many keys."""

    async def has_count() -> bool:
        return len(await play.keys(f"{QUEUE}/{part}/")) == count

    await eventually(has_count, f"{count} keys in the queue's {part}")


async def until_empty(play: Play) -> None:
    await until_keys(play, "items", 0)


@scenario()
async def items_come_by_priority_and_after_their_delay(play: Play) -> None:
    a = await play.actor("a")
    await enqueue(a, "never", delay=3600)
    await enqueue(a, "second")
    await enqueue(a, "third")
    await enqueue(a, "first", priority=1)
    a.call("work", "worker", queue=QUEUE, seconds=0, key="/count")
    await a.finishes("worker/third")

    # No write wakes the worker when this item is due.
    delayed = a.call("enqueue", queue=QUEUE, payload="delayed", delay=1)
    started = await a.notice("started", "worker/delayed")
    expect(started["at"] - delayed.sent_at > 0.9e9, "the item waits for its delay")
    await until_empty(play)
    expect(begun_items([a]) == ["first", "second", "third", "delayed"], f"the order holds; got {begun_items([a])}")


@scenario()
async def pause_holds_against_late_workers(play: Play) -> None:
    actors = [await play.actor(name) for name in "ab"]
    for actor in actors:
        for number in range(4):
            actor.call("work", f"worker{number}", queue=QUEUE, seconds=0, fail=True, pause=3600)
    payloads = [f"mail-{number:02}" for number in range(20)]
    await asyncio.gather(*(enqueue(actors[0], payload) for payload in payloads))
    await until_keys(play, "holds", len(payloads))

    # A paused item that is free by mistake would come before this one.
    await enqueue(actors[0], "marker")
    await until_keys(play, "holds", len(payloads) + 1)
    expect(sorted(begun_items(actors)) == [*payloads, "marker"], f"each item has one attempt; got {begun_items(actors)}")


@scenario()
async def failing_item_is_repeated_after_its_pause_and_then_set_aside(play: Play) -> None:
    a = await play.actor("a")
    await enqueue(a, "mail")
    a.call("work", "worker", queue=QUEUE, seconds=0, fail=True, pause=1, attempts=2)
    await until_keys(play, "dead", 1)
    await a.notice("stopped", "worker/mail", number=2)
    first, second = a.printed("started")
    expect((first["attempt"], second["attempt"]) == (1, 2), "attempts count from 1")
    expect(second["at"] - first["at"] > 0.9e9, "the second attempt waits for the pause")
    await until_empty(play)


@scenario(is_slow=True)
async def item_of_a_killed_worker_goes_to_one_that_waits(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await enqueue(b, "mail")
    a.call("work", "worker", queue=QUEUE)
    first = await a.notice("started", "worker/mail")
    b.call("work", "worker", queue=QUEUE, seconds=0, key="/count")
    await a.kill()
    second = await b.notice("started", "worker/mail")
    expect(second["attempt"] == 2 and second["token"] > first["token"], "the second attempt has a higher token")
    await until_empty(play)


@scenario(drivers=(RUST, TYPESCRIPT, JAVA))
async def consumer_returns_an_item_that_gives_up_at_shutdown(play: Play) -> None:
    """The other drivers end their items themselves."""
    a = await play.actor("a")
    b = await play.actor("b")
    await enqueue(b, "mail")
    a.call("work", "worker", queue=QUEUE, fail=True, attempts=1)
    await a.notice("started", "worker/mail")
    await a.call("shutdown").returns(finished=True)
    expect(not await play.keys(f"{QUEUE}/dead/"), "the deployment does not set the item aside")

    b.call("work", "worker", queue=QUEUE, seconds=0)
    started = await b.notice("started", "worker/mail")
    expect(started["attempt"] == 1, "the interrupted attempt does not count")


@scenario()
async def claim_whose_response_is_lost_takes_one_item(play: Play) -> None:
    a = await play.actor("a")
    await enqueue(a, "first")
    await enqueue(a, "second")
    trap = a.network.lose_response_to(play.path(QUEUE))
    a.call("work", "worker", queue=QUEUE, seconds=0)
    connection = await trap.sprung()
    await until_keys(play, "claims", 1)
    connection.cut()

    # The session outlasts the step, so a forgotten claim would keep its item.
    await until_empty(play)
    await a.finishes("worker/second")
    expect(begun_items([a]) == ["first", "second"], f"each item begins once; got {begun_items([a])}")
    expect(all(started["attempt"] == 1 for started in a.printed("started")), "the lost response costs no attempt")


@scenario(sharing=Sharing.MIXED_DRIVERS)
async def all_libraries_and_the_command_line_share_a_queue(play: Play) -> None:
    actors = [await play.actor(driver, driver) for driver in play.available_drivers]
    await enqueue(actors[0], "for-the-shell")
    output = await play.oarlock("queue", "run", play.path(QUEUE), "--", "cat")
    expect("for-the-shell" in output, f"the command gets the item; got {output!r}")

    # Each worker keeps its item until its shutdown, so each gets one.
    for actor in actors:
        actor.call("work", "worker", queue=QUEUE)
    payloads = ["from-the-shell", *(f"from-{actor.name}" for actor in actors[1:])]
    await play.oarlock("queue", "put", play.path(QUEUE), payloads[0])
    for actor, payload in zip(actors[1:], payloads[1:], strict=True):
        await enqueue(actor, payload)

    async def all_have_begun() -> bool:
        return all(actor.printed("started") for actor in actors)

    await eventually(all_have_begun, "an item at each worker")
    for actor in actors:
        await actor.call("shutdown").returns(finished=True)
    await until_empty(play)
    expect(sorted(begun_items(actors)) == sorted(payloads), f"each item begins once; got {begun_items(actors)}")
