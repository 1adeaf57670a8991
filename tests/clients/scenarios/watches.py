"""A watch reports every change once and in order, or says that it cannot."""

from suite.actor import LOCK, Actor
from suite.catalog import Sharing, scenario
from suite.clusters import SingleMember
from suite.drivers import ALL_DRIVERS
from suite.play import Play


async def start_watch(play: Play, actor: Actor) -> None:
    """Opens the stream `changes` on /config/, and proves that it is connected."""
    after = await play.put("/config/before", "unseen")
    await actor.call("watch", "changes", prefix="/config/", after=after).returns()
    revision = await play.put("/config/first", "first-value")
    await actor.next("changes").returns(revision=revision, events=[["/config/first", "first-value"]])


@scenario(drivers=ALL_DRIVERS)
async def events_of_one_revision_come_together(play: Play) -> None:
    a = await play.actor("a")
    await start_watch(play, a)
    await a.put("/configuration", "outside of the prefix").returns()
    await a.call("txn", when=[], then=[["/config/a", "1"], ["/config/b", ""]], otherwise=[]).returns()
    await a.call("delete", key="/config/a").returns()
    await a.next("changes").returns(events=[["/config/a", "1"], ["/config/b", ""]])
    await a.next("changes").returns(events=[["/config/a", None]])


@scenario()
async def watch_resumes_without_gaps_or_repeats(play: Play) -> None:
    a = await play.actor("a")
    await start_watch(play, a)
    for outage in range(3):
        before = await play.put("/config/key", f"before {outage}")
        a.network.refuse()
        during = await play.put("/config/key", f"during {outage}")
        await a.network.heal()
        await a.next("changes").returns(revision=before, events=[["/config/key", f"before {outage}"]])
        await a.next("changes").returns(revision=during, events=[["/config/key", f"during {outage}"]])
    await a.next("changes").keeps_waiting()


@scenario(is_slow=True)
async def watch_leaves_a_silent_member(play: Play) -> None:
    a = await play.actor("a")
    await start_watch(play, a)
    a.network.silence_member_that_sent("first-value")
    revision = await play.put("/config/second", "2")
    await a.next("changes").returns(revision=revision)
    await a.network.heal()
    revision = await play.put("/config/third", "3")
    await a.next("changes").returns(revision=revision)


@scenario(is_slow=True)
async def slow_reader_misses_nothing_and_blocks_nothing(play: Play) -> None:
    a = await play.actor("a")
    await start_watch(play, a)
    values = [f"{number:04}" * 4096 for number in range(20)]
    for value in values:
        await a.put("/config/key", value).returns()
    # The reader stays away for longer than a stream may be silent.
    await a.lock("held").returns()
    await a.lock("refused", wait=6).fails("Rejected", code="TAKEN")
    for value in values:
        await a.next("changes").returns(events=[["/config/key", value]])


@scenario(SingleMember, Sharing.OWN_CLUSTER)
async def watch_ends_with_compacted_and_a_cache_reads_anew(play: Play) -> None:
    a = await play.actor("a")
    await start_watch(play, a)
    await a.call("cache", "cache", prefix="/config/").returns()
    await a.call("read", view="cache").returns(records=[["/config/before", "unseen"], ["/config/first", "first-value"]])
    a.network.refuse()
    await play.oarlock("delete", play.path("/config/before"))
    await play.put("/config/first", "changed")
    await play.put("/config/new", "added")
    await play.compact()
    await a.network.heal()
    await a.next("changes").fails("Rejected", code="COMPACTED")
    await a.sees("cache", records=[["/config/first", "changed"], ["/config/new", "added"]])
    await play.put("/config/new", "followed")
    await a.sees("cache", records=[["/config/first", "changed"], ["/config/new", "followed"]])


@scenario()
async def cache_follows_changes_and_answers_during_an_outage(play: Play) -> None:
    a = await play.actor("a")
    await a.call("cache", "cache", prefix="/config/").returns()
    await a.call("read", view="cache").returns(records=[])
    await play.put("/config/a", "1")
    await a.sees("cache", records=[["/config/a", "1"]])
    a.network.refuse()
    await play.put("/config/b", "2")
    await a.call("read", view="cache").returns(records=[["/config/a", "1"]])
    await a.network.heal()
    await a.call("delete", key="/config/a").returns()
    await a.sees("cache", records=[["/config/b", "2"]])


@scenario()
async def observer_sees_leaders_and_vacancies(play: Play) -> None:
    a = await play.actor("a")
    await a.call("observe", "leaders", name=LOCK).returns()
    await a.next("leaders").returns(value=None)
    await a.campaign("first").returns()
    await a.next("leaders").returns(value="first")
    await a.call("proclaim", hold="first", value="moved").returns()
    await a.next("leaders").returns(value="moved")
    await a.release("first").returns()
    await a.next("leaders").returns(value=None)
    a.network.cut()
    await a.campaign("second").returns()
    await a.next("leaders").returns(value="second")
