"""`once` runs each slot of a job in one process, and shares its runs with `oarlock once`."""

from typing import Any

from suite.actor import Actor, Call
from suite.catalog import scenario
from suite.play import SHORT_SESSION, Play
from suite.trace import expect


def once(play: Play, actor: Actor, slot: str, **options: Any) -> Call:
    """Names the hold after the slot. Without options, the work is one round."""
    return actor.call("once", slot, name=play.job, slot=slot, **({"seconds": 0} | options))


async def command_runs(play: Play, slot: str) -> str:
    """Returns the number of the attempt with which `oarlock once` has run its command, or an empty string."""
    output = await play.oarlock("once", f"{play.job}/{slot}", "--quiet", "--", "printenv", "OARLOCK_ATTEMPT")
    return output.strip()


@scenario()
async def each_slot_runs_on_one_of_three_replicas(play: Play) -> None:
    replicas = [await play.actor(name) for name in "abc"]
    for slot in ("monday", "tuesday", "wednesday"):
        calls = [once(play, replica, slot, seconds=0.1, key="/count") for replica in replicas]
        results = [(await call.returns())["ran"] for call in calls]
        expect(sorted(results) == [False, False, True], f"one replica runs {slot}; got {results}")
        expect(sum(len(replica.printed("started", slot)) for replica in replicas) == 1, f"{slot} begins once")
    await once(play, replicas[0], "monday").returns(ran=False)


@scenario()
async def runs_are_shared_with_the_command_line(play: Play) -> None:
    a = await play.actor("a")
    expect(await command_runs(play, "monday") == "1", "the command runs")
    await once(play, a, "monday").returns(ran=False)

    await once(play, a, "tuesday").returns(ran=True)
    expect(await command_runs(play, "tuesday") == "", "the command does not repeat the library's run")

    await once(play, a, "wednesday", fail=True).fails("Failed")
    listing = await play.oarlock("once", "--list", f"{play.job}/")
    (failed,) = [line for line in listing.splitlines() if "wednesday" in line]
    expect("failed" in failed and "tuesday" in listing, f"the list has the library's runs; got {listing}")
    expect(await command_runs(play, "wednesday") == "2", "the command makes the second attempt")


@scenario()
async def failed_run_is_repeated_until_no_attempt_is_left(play: Play) -> None:
    a = await play.actor("a")
    for _ in range(2):
        await once(play, a, "monday", attempts=2, fail=True).fails("Failed")
    await once(play, a, "monday", attempts=2).fails("Exhausted")
    attempts = [started["attempt"] for started in a.printed("started")]
    expect(attempts == [1, 2], f"two attempts begin; got {attempts}")


@scenario(is_slow=True)
async def run_of_a_killed_process_is_repeated_only_if_it_has_attempts(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    once(play, a, "report", seconds=3600)
    once(play, a, "payment", seconds=3600, attempts=1)
    await a.notice("started", "report")
    await a.notice("started", "payment")
    report = once(play, b, "report")
    payment = once(play, b, "payment", attempts=1)
    await a.kill()
    await report.returns(ran=True)
    await payment.fails("Exhausted")
    attempts = [started["attempt"] for started in b.printed("started")]
    expect(attempts == [2], f"only the report has a second attempt; got {attempts}")
