"""Ephemeral keys and registered instances exist while their program does."""

import base64
import json

from suite.actor import Actor
from suite.catalog import Sharing, scenario
from suite.clusters import SingleMember
from suite.drivers import MAIN_DRIVERS, RUST
from suite.play import SHORT_SESSION, Play, encode
from suite.trace import Json, eventually, expect

from .cluster import NEEDS_ONLY_MEMBER

# The errors of a registration that somebody else has ended. Rust's is `SessionLost`.
ENDED = ("Rejected", "NotHeld")
# A session timeout in seconds that a loaded machine keeps. An operator's command fails while the instance has no session.
STEADY_SESSION = 10


async def register(play: Play, actor: Actor, instance: str, port: int) -> None:
    await actor.call("register", instance, service=play.service, instance=instance, address="192.0.2.1", port=port).returns()


async def instance_record(play: Play, instance: str) -> Json | None:
    response = await play.api("Kv/Range", range={"key": encode(f"/oarlock/services/{play.service}/{instance}")})
    return next(iter(response.get("records", [])), None)


def health_in(record: Json) -> str:
    return str(json.loads(base64.b64decode(record["value"])).get("health", "passing"))


async def until_health(play: Play, instance: str, health: str | None) -> None:
    """Waits until an instance has this health; with None, until it has no record."""

    async def has_health() -> bool:
        record = await instance_record(play, instance)
        return (health_in(record) if record else None) == health

    await eventually(has_health, f"the health {health} of {instance}")


async def expect_return_as_draining(play: Play, instance: str) -> None:
    record = await eventually(lambda: instance_record(play, instance), f"the return of {instance}")
    expect(health_in(record) == "draining", f"{instance} returns as draining; got {health_in(record)}")


@scenario()
async def resolver_follows_health_and_departures(play: Play) -> None:
    a = await play.actor("a")
    b = await play.actor("b")
    await b.call("resolve", "instances", service=play.service).returns()
    await b.sees("instances", instances=[])
    await register(play, a, "one", 81)
    await register(play, a, "two", 82)
    await b.sees("instances", instances=["192.0.2.1:81", "192.0.2.1:82"])
    # The command line reads the same records.
    expect("192.0.2.1:82" in await play.oarlock("service", "resolve", play.service), "oarlock finds the instance")
    await a.call("set_health", handle="one", health="draining").returns()
    await b.sees("instances", instances=["192.0.2.1:82"])
    await a.call("set_health", handle="one", health="warning").returns()
    await a.call("leave", handle="two").returns()
    await b.sees("instances", instances=["192.0.2.1:81"])
    await a.call("close").returns()
    await b.sees("instances", instances=[])


@scenario()
async def instance_is_registered_again_after_its_session_expired(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await register(play, a, "one", 81)
    await register(play, a, "sick", 82)
    await a.call("set_health", handle="sick", health="critical").returns()
    await a.call("ephemeral", "key", key="/alive", value="yes").returns()
    await b.call("resolve", "instances", service=play.service).returns()
    await b.sees("instances", instances=["192.0.2.1:81"])
    await a.pause()
    await b.sees("instances", instances=[])

    # In Rust, the key has another session than the registrations, which may expire a moment later.
    async def has_expired() -> bool:
        return await play.record("/alive") is None

    await eventually(has_expired, "the end of the ephemeral key")
    a.resume()
    await eventually(lambda: play.record("/alive"), "the ephemeral key")
    await b.sees("instances", instances=["192.0.2.1:81"])


@scenario()
async def ephemeral_key_of_another_owner_is_left_alone(play: Play) -> None:
    a = await play.actor("a", session_timeout=SHORT_SESSION)
    b = await play.actor("b")
    await a.call("ephemeral", "key", key="/owner", value="a").returns()
    await a.call("ephemeral", "witness", key="/witness", value="a").returns()
    await a.pause()

    async def has_expired() -> bool:
        return await play.record("/witness") is None and await play.record("/owner") is None

    await eventually(has_expired, "the end of a's session")
    await b.call("ephemeral", "key", key="/owner", value="b").returns()
    a.resume()
    await eventually(lambda: play.record("/witness"), "a's new session")
    await a.call("leave", handle="key").returns()
    await b.get("/owner").returns(value="b")
    await b.call("leave", handle="key").returns()
    await b.get("/owner").returns(value=None)


@scenario()
async def override_cannot_raise_the_health(play: Play) -> None:
    a = await play.actor("a")
    await register(play, a, "one", 81)
    await a.call("set_health", handle="one", health="critical").returns()
    for override in ("passing", "draining"):
        await play.oarlock("service", "health", play.service, "one", override)
        await until_health(play, "one", "critical")
    await a.call("set_health", handle="one", health="warning").returns()
    await until_health(play, "one", "draining")
    await play.oarlock("service", "health", play.service, "one", "passing")
    await until_health(play, "one", "warning")


@scenario(is_slow=True)
async def override_outlasts_the_session(play: Play) -> None:
    a = await play.actor("a", session_timeout=STEADY_SESSION)
    await register(play, a, "one", 81)
    await play.oarlock("service", "health", play.service, "one", "draining")
    await a.call("set_health", handle="one", health="warning").returns()
    await a.pause()
    await until_health(play, "one", None)
    a.resume()
    await expect_return_as_draining(play, "one")
    await play.oarlock("service", "health", play.service, "one", "passing")
    await until_health(play, "one", "warning")


@scenario(is_slow=True)
async def deregistered_or_replaced_instance_stays_away(play: Play) -> None:
    a = await play.actor("a", session_timeout=STEADY_SESSION)
    b = await play.actor("b")
    ended = ("deregistered", "replaced")
    for instance in (*ended, "witness"):
        await register(play, a, instance, 81)
    await play.oarlock("service", "deregister", play.service, "deregistered")
    await register(play, b, "replaced", 82)
    for instance in ended:
        await a.call("set_health", handle=instance, health="warning").fails(ENDED)
    await b.call("leave", handle="replaced").returns()
    await a.pause()
    await until_health(play, "witness", None)
    a.resume()
    await until_health(play, "witness", "passing")
    for instance in ended:
        await a.call("set_health", handle=instance, health="warning").fails(ENDED)
        expect(await instance_record(play, instance) is None, f"the {instance} instance stays away")
    await register(play, a, "deregistered", 81)
    await until_health(play, "deregistered", "passing")


# Rust drops the watch of its record with the session, and so misses these changes.
@scenario(drivers=tuple(name for name in MAIN_DRIVERS if name != RUST), is_slow=True)
async def operator_is_obeyed_after_an_absence(play: Play) -> None:
    a = await play.actor("a", session_timeout=STEADY_SESSION)
    await register(play, a, "drained", 81)
    await register(play, a, "deregistered", 82)
    record = await eventually(lambda: instance_record(play, "drained"), "the record")
    async with play.keeping_alive(record["owner"]):
        await a.pause()
        a.network.cut()
        await play.oarlock("service", "health", play.service, "drained", "draining")
        await play.oarlock("service", "deregister", play.service, "deregistered")
    await until_health(play, "drained", None)
    a.resume()
    await expect_return_as_draining(play, "drained")
    await a.call("set_health", handle="deregistered", health="warning").fails(ENDED)
    expect(await instance_record(play, "deregistered") is None, "the deregistered instance stays away")


@scenario(SingleMember, Sharing.OWN_CLUSTER, is_slow=True)
async def deregistration_is_noticed_after_a_compaction(play: Play) -> None:
    a = await play.actor("a")
    await register(play, a, "one", 81)
    a.network.refuse()
    await play.oarlock("service", "deregister", play.service, "one")
    await play.put("/state", "later")
    await play.compact()
    await a.network.heal()
    await a.call("set_health", handle="one", health="warning").fails(ENDED)
    expect(await instance_record(play, "one") is None, "the instance stays away")


@scenario(SingleMember, Sharing.OWN_CLUSTER, is_slow=True, not_in=NEEDS_ONLY_MEMBER)
async def instance_returns_to_a_cluster_that_was_founded_anew(play: Play) -> None:
    play.allowed_changes = {"replacement"}
    a = await play.actor("a", session_timeout=STEADY_SESSION)
    # The new cluster never reaches the revision of the registration.
    for number in range(20):
        await play.put("/state", str(number))
    await register(play, a, "one", 81)
    await play.together("is founded anew", play.cluster.found_anew)
    await until_health(play, "one", "passing")
    await play.oarlock("service", "deregister", play.service, "one")
    await a.call("set_health", handle="one", health="warning").fails(ENDED)
