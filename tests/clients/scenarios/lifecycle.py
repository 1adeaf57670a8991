"""The five rules for leading, signals, shutdown and readiness, which every library follows."""

from typing import Any

from suite.actor import LOCK, Actor
from suite.catalog import scenario
from suite.clusters import Installation
from suite.play import SHORT_SESSION, Play, encode
from suite.trace import eventually, expect

from .logins import DENIED, certificate, renew_token_file, token_file
from .pools import POOL, SHARD, join
from .queues import QUEUE, enqueue, until_empty
from .registry import STEADY_SESSION, register, until_health

ELECTION = "/election"
# The holds of `hold_everything` that have a work. The lock is called `lock`.
WORKS = ("term", SHARD, "worker/mail", "run")
# Seconds that no scenario waits for.
FOR_EVER = 3600


async def hold_everything(play: Play, actor: Actor, **work: Any) -> None:
    """Gives the actor one hold of each kind, and a registration."""
    await actor.call("create_pool", name=POOL, slots=1).returns()
    await enqueue(actor, "mail")
    await register(play, actor, "one", 81)
    await actor.lock("lock").returns()
    await ask_for_work(play, actor, **work)
    for hold in WORKS:
        await actor.notice("started", hold)


async def ask_for_work(play: Play, actor: Actor, **work: Any) -> None:
    actor.call("lead", "term", name=ELECTION, **work)
    actor.call("work", "worker", queue=QUEUE, **work)
    actor.call("once", "run", name=play.job, slot="today", **work)
    await join(actor, **work)


async def deploy_once(play: Play, old: Actor, new: Actor) -> None:
    """Ends `old` by SIGTERM in the middle of all kinds of work, and expects that `new` goes on without repeating any."""
    await hold_everything(play, old, linger=0.3, key="/count")
    await old.release("lock").returns()
    await ask_for_work(play, new)
    old.terminate()
    expect(await old.exit_code() == 0, "the driver exits with code 0")
    for hold in WORKS:
        await old.finishes(hold)

    # The sessions outlast a step, so only a release explains these.
    await new.notice("started", "term")
    await new.notice("started", SHARD)
    await until_health(play, "one", None)

    await until_empty(play)
    await new.call("once", "again", name=play.job, slot="today", seconds=0).returns(ran=False)
    expect(len(new.printed("started")) == 2, "neither the item nor the run begins again")


@scenario(is_slow=True)
async def lead_outlives_errors_and_losses(play: Play) -> None:
    a = await play.actor("a", timeout=2)
    lead = a.call("lead", "term", name=LOCK, key="/count")
    await a.notice("started", "term")

    # The session outlasts the outage, so the function ends with an error while it still leads.
    a.network.refuse()
    stopped = await a.notice("stopped", "term")
    expect(stopped["error"] in ("NotProposed", "Unknown"), f"the write fails; got {stopped['error']}")
    await a.network.heal()
    second = await a.notice("started", "term", number=2)

    (claim,) = await play.until_claims(holders=1, waiters=0)
    await play.revoke(claim)

    async def leads_again() -> bool:
        return any(term["token"] > second["token"] for term in a.printed("started"))

    await eventually(leads_again, "a term after the revocation")
    expect(not lead.answered.done(), "lead goes on")


@scenario(Installation)
async def lead_outlives_a_refused_token(play: Play) -> None:
    token_file(play).write_text("outdated\n")
    a = await play.actor("a", token_file=str(token_file(play)), **certificate(play, "gateway"))
    lead = a.call("lead", "term", name=LOCK)
    await a.get("/state").fails(DENIED)
    await lead.keeps_waiting()
    await renew_token_file(play)
    await a.notice("started", "term")


@scenario()
async def lead_ends_for_an_invalid_name_and_the_check_reports_it(play: Play) -> None:
    a = await play.actor("a")
    await a.lock("lock").returns()
    await a.reports(healthy=True)
    await a.call("lead", "term", name="/" + "x" * 5000).fails(("Invalid", "Rejected"))
    await a.call("health").returns(ready=True, healthy=False)


@scenario(is_slow=True)
async def lead_and_join_wait_through_an_outage_at_the_start(play: Play) -> None:
    timeout = 2
    await play.api("Pools/Create", pool=encode(play.path(POOL)), shards={"slots": 1})
    a = await play.actor("a", timeout=timeout)
    a.network.refuse()
    lead = a.call("lead", "term", name=ELECTION)
    joined = a.call("join_pool", "member", pool=POOL, instance="a")
    await lead.keeps_waiting(2 * timeout)
    await a.network.heal()
    await joined.returns()
    await a.notice("started", "term")
    await a.notice("started", SHARD)


@scenario(is_slow=True)
async def every_hold_may_write_after_stop_but_not_after_lost(play: Play) -> None:
    a = await play.actor("a", session_timeout=STEADY_SESSION)
    await hold_everything(play, a, linger=FOR_EVER)
    expect(not a.printed("stop"), "no hold is asked to stop before the shutdown")
    a.call("shutdown", limit=FOR_EVER)
    for hold in ("lock", *WORKS):
        await a.notice("stop", hold)
        await a.put("/state", hold, guard=hold).returns()
    expect(not a.printed("lost"), "stop is no loss")

    a.network.hold()
    for hold in ("lock", *WORKS):
        await a.loses(hold, "unconfirmed")


@scenario()
async def shutdown_refuses_new_work_and_waits_for_the_rest(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await hold_everything(play, a, linger=0.3, key="/count")
    a.call("work", "idle", queue=QUEUE)
    waiter = a.lock("waiter")
    await play.until_claims(holders=1, waiters=1)

    # The lock keeps the shutdown from ending.
    shutdown = a.call("shutdown", limit=FOR_EVER)
    await until_health(play, "one", "draining")
    await waiter.fails("Closed")
    await a.lock("late", name="/other").fails("Closed")
    await a.call("once", "late-run", name=play.job, slot="tomorrow", seconds=0).fails("Closed")
    await enqueue(b, "late")
    for hold in WORKS:
        await a.finishes(hold)
    await a.put("/state", "saved", guard="lock").returns()
    await shutdown.keeps_waiting()

    await a.release("lock").returns()
    await shutdown.returns(finished=True)
    await until_health(play, "one", None)
    await a.get("/state").fails("Closed")
    expect(len(a.printed("started")) == len(WORKS), "no work begins during the shutdown")
    b.call("work", "worker", queue=QUEUE, seconds=0)
    late = await b.notice("started", "worker/late")
    expect(late["attempt"] == 1, "the shutdown has used no attempt of the new item")


@scenario()
async def running_work_gets_a_lock_during_shutdown(play: Play) -> None:
    a = await play.actor("a")
    await enqueue(a, "mail")
    a.call("lead", "term", name=ELECTION, lock="/ledger")
    a.call("work", "worker", queue=QUEUE, lock="/ledger")
    a.call("once", "run", name=play.job, slot="today", lock="/ledger")
    await a.call("create_pool", name=POOL, slots=1).returns()
    await join(a, lock="/ledger")
    for hold in WORKS:
        await a.notice("started", hold)

    await a.call("shutdown").returns(finished=True)
    for hold in WORKS:
        await a.finishes(hold)
    await until_empty(play)


@scenario()
async def shutdown_at_its_limit_signals_lost_and_keeps_the_session(play: Play) -> None:
    a = await play.actor("a")
    await hold_everything(play, a, linger=FOR_EVER)
    await a.call("shutdown", limit=1).returns(finished=False)
    for hold in ("lock", *WORKS):
        await a.notice("lost", hold)

    # The program may still use the lock's resource, so its successor must wait for the session's timeout.
    b = await play.actor("b")
    await b.lock("next", wait=0).fails("Rejected", code="TAKEN")


@scenario()
async def sigterm_repeats_no_work(play: Play) -> None:
    await deploy_once(play, await play.actor("old"), await play.actor("new"))


@scenario(Installation)
async def planned_roles_suffice_for_a_deployment(play: Play) -> None:
    await deploy_once(play, await play.actor("old", **certificate(play, "replica")), await play.actor("new"))


@scenario(is_slow=True)
async def readiness_follows_views_and_shutdown_but_no_outage(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    await a.reach_cluster()
    a.network.hold()
    cache = a.call("cache", "config", prefix="/config/")
    await a.reports(ready=False)
    await a.network.heal()
    await cache.returns()
    await a.call("health").returns(ready=True)

    a.call("lead", "term", name=ELECTION, linger=1)
    await a.notice("started", "term")
    a.network.refuse()
    await a.notice("lost", "term")
    await a.reports(healthy=False)
    await a.call("health").returns(ready=True)
    await a.network.heal()
    await a.notice("started", "term", number=2)
    await a.reports(ready=True, healthy=True)

    a.call("shutdown")
    await a.reports(ready=False)
