"""Ephemeral keys and registered instances exist while their program does."""

from suite.actor import Actor
from suite.catalog import scenario
from suite.play import SHORT_SESSION, Play
from suite.trace import eventually, expect


async def register(play: Play, actor: Actor, instance: str, port: int) -> None:
    await actor.call("register", instance, service=play.service, instance=instance, address="192.0.2.1", port=port).returns()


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
    a.pause()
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
    a.pause()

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
