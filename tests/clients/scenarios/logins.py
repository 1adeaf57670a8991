"""Clients work on the recommended installation, with the least permissions that the manual gives an application."""

from collections.abc import Callable
from pathlib import Path

from suite.actor import LOCK, Actor, Call
from suite.catalog import Sharing, scenario
from suite.clusters import Installation
from suite.drivers import ALL_DRIVERS
from suite.play import Play
from suite.trace import Json, eventually, expect

from .binding import until_wrong_cluster
from .pools import SHARD, found_pool
from .registry import register

# The kinds of errors for a missing permission, which depend on whether the member or the log has refused it.
DENIED = ("Invalid", "Rejected")


async def expect_denial(send: Callable[[], Call]) -> Json:
    """Repeats a call whose outcome is unknown. That is the right error if an attempt before the refused one was slow."""

    async def certain_error() -> Json | None:
        error = await send().fails((*DENIED, "Unknown"))
        return None if error["error"] == "Unknown" else error

    return await eventually(certain_error, "a refusal")


def certificate(play: Play, name: str) -> Json:
    return play.cluster_as(Installation).certificate(name)


async def actor_with_password(play: Play) -> Actor:
    return await play.actor("anna", user="anna", password=Installation.PASSWORD, **certificate(play, "gateway"))


def token_file(play: Play) -> Path:
    return play.cluster.folder / f"{play.service}.token"


async def renew_token_file(play: Play) -> None:
    response = await play.api("Auth/Login", name="anna", password=Installation.PASSWORD)
    new_file = token_file(play).with_suffix(".new")
    new_file.write_text(response["token"] + "\n")
    new_file.replace(token_file(play))


async def actor_with_token_file(play: Play) -> Actor:
    await renew_token_file(play)
    return await play.actor("token", token_file=str(token_file(play)), **certificate(play, "gateway"))


async def use_every_feature(play: Play, actor: Actor) -> None:
    revision = (await actor.put("/state", "1").returns())["revision"]
    await actor.call("watch", "changes", prefix="/state", after=revision).returns()
    await actor.call("observe", "leaders", name=LOCK).returns()
    await actor.next("leaders").returns(value=None)
    await actor.campaign("first").returns()
    await actor.next("leaders").returns(value="first")
    second = actor.campaign("second")
    await actor.put("/state", "2", guard="first", covered=True).returns()
    await actor.next("changes").returns(events=[["/state", "2"]])
    await actor.call("check_token", hold="first").returns(valid=True)
    await play.until_claims(holders=1, waiters=1)
    await actor.release("first").returns()
    await second.returns()
    await found_pool(actor)
    await actor.put("/state", "3", guard=SHARD).returns()
    await actor.call("routes", "routes", pool="/pool").returns()
    await actor.sees("routes", "0", owner=actor.name)
    await actor.call("leave", handle="member").returns()
    await actor.call("ephemeral", "key", key="/alive", value="yes").returns()
    await actor.call("close").returns()
    await play.until_claims(holders=0, waiters=0)
    expect(await play.record("/alive") is None, "the ephemeral key has ended with its session")


@scenario(Installation, drivers=ALL_DRIVERS)
async def certificate_logs_in(play: Play) -> None:
    await use_every_feature(play, await play.actor("app"))


@scenario(Installation)
async def password_logs_in(play: Play) -> None:
    await use_every_feature(play, await actor_with_password(play))


@scenario(Installation)
async def token_file_logs_in(play: Play) -> None:
    await use_every_feature(play, await actor_with_token_file(play))


@scenario(Installation)
async def settings_file_gives_endpoints_certificates_and_lineage(play: Play) -> None:
    network = await play.network("app")
    endpoints = play.place.endpoints(network)
    file = play.cluster_as(Installation).settings_file("app", endpoints)
    # Without the variable, a client that ignores the file would write to whatever cluster has the default port.
    variable = f"OARLOCK_ENDPOINTS={','.join(endpoints)}"
    app = await play.start_driver("app", network, {"config_file": str(file)}, parent=["env", variable])
    await app.lock("first").returns()
    await app.put("/state", "1", guard="first").returns()
    await app.get("foreign/key").fails(DENIED)

    other_lineage = "ab" * 16
    file.write_text(f'lineage = "{other_lineage}"\n{file.read_text()}')
    pinned = await play.start_driver("pinned", network, {"config_file": str(file), "timeout": 2})
    message = (await until_wrong_cluster(pinned))["message"]
    expect(other_lineage in message, f"the message names the file's lineage: {message}")
    expect(any(endpoint.partition("//")[2] in message for endpoint in endpoints), f"and one of its endpoints: {message}")


@scenario(Installation)
async def child_of_the_command_line_inherits_the_settings_file(play: Play) -> None:
    network = await play.network("job")
    file = play.cluster_as(Installation).settings_file("app", play.place.endpoints(network))
    command = [str(play.cluster.programs / "oarlock"), "lock", play.path("/job"), "--ttl=120s", "--timeout=40s", "--"]
    job = await play.start_driver("job", network, {}, parent=["env", f"OARLOCK_CONFIG={file}", *command])
    await job.put("/state", "1").returns()
    await job.get("foreign/key").fails(DENIED)
    await play.until_claims(holders=1, waiters=0, name="/job")


@scenario(Installation)
async def agent_registers_and_an_application_resolves(play: Play) -> None:
    agent = await play.actor("agent", **certificate(play, "agent"))
    app = await play.actor("app")
    await register(play, agent, "one", 81)
    await app.call("resolve", "instances", service=play.service).returns()
    await app.sees("instances", instances=["192.0.2.1:81"])
    await expect_denial(lambda: app.call("register", "two", service=play.service, instance="two", address="192.0.2.1", port=82))
    await agent.call("leave", handle="one").returns()
    await app.sees("instances", instances=[])


@scenario(Installation)
async def missing_permission_is_an_error_and_no_wait(play: Play) -> None:
    # The timeout is longer than a step, so a client that repeats these calls fails the scenario.
    app = await play.actor("app", timeout=100)
    error = await expect_denial(lambda: app.put("foreign/key", "1"))
    expect("foreign/key" in error["message"], "the message names the key")
    await app.get("foreign/key").fails(DENIED)
    await app.lock("foreign", name="foreign/lock").fails(DENIED)
    await app.call("cache", "cache", prefix="foreign/").fails(DENIED)
    await app.lock("own").returns()


@scenario(Installation)
async def wrong_password_fails_at_once(play: Play) -> None:
    anna = await play.actor("anna", user="anna", password="wrong", timeout=100, **certificate(play, "gateway"))
    error = await expect_denial(lambda: anna.put("/state", "1"))
    expect("password" in error["message"], "the message names the password")
    await anna.lock("first").fails(DENIED)


@scenario(Installation, Sharing.OWN_CLUSTER, is_slow=True)
async def locks_and_watches_survive_rotated_tokens(play: Play) -> None:
    actors = [await actor_with_password(play), await actor_with_token_file(play)]
    start = await play.put("/start", "")
    waiters = []
    for actor in actors:
        name = f"/lock-{actor.name}"
        await actor.lock("first", name=name).returns()
        waiters.append(actor.lock("second", name=name))
        await play.until_claims(holders=1, waiters=1, name=name)
        await actor.call("watch", "changes", prefix=f"/{actor.name}/", after=start).returns()
        await actor.put(f"/{actor.name}/state", "before").returns()
        await actor.next("changes").returns()
    # The program with the token file must not run between the rotation and the file's renewal.
    await actors[1].pause()
    await play.change_together("rotates its tokens", "auth", "rotate")
    await renew_token_file(play)
    actors[1].resume()
    for actor, waiter in zip(actors, waiters, strict=True):
        actor.network.cut()
        await actor.put(f"/{actor.name}/state", "after", guard="first").returns()
        await actor.next("changes").returns(events=[[f"/{actor.name}/state", "after"]])
        await actor.check("first").returns()
        await actor.release("first").returns()
        await waiter.returns()


@scenario(Installation, Sharing.OWN_CLUSTER, is_slow=True)
async def revoked_permission_ends_watches_and_views_with_an_error(play: Play) -> None:
    app = await play.actor("app")
    start = await play.put("/start", "")
    await app.call("cache", "cache", prefix="/state").returns()
    await app.call("watch", "changes", prefix="/state", after=start).returns()
    await app.call("resolve", "resolver", service=play.service).returns()
    await app.call("create_pool", name="/pool", slots=1).returns()
    await app.call("routes", "routes", pool="/pool").returns()
    await play.put("/state", "1")
    await app.next("changes").returns(events=[["/state", "1"]])
    await app.sees("cache", records=[["/state", "1"]])
    await play.change_together("revokes a role", "auth", "revoke-role", "app", "application")
    await app.next("changes").fails(DENIED)

    async def until_stopped(view: str) -> None:
        async def has_stopped() -> bool:
            return (await app.call("read", view=view, shard="0").answer()).get("error") in DENIED

        await eventually(has_stopped, f"the error of the {view}")

    # Rust's views keep trying instead.
    if play.driver != "rust":
        for view in ("cache", "resolver", "routes"):
            await until_stopped(view)
    await play.change_together("grants the role", "auth", "grant-role", "app", "application")
    await play.put("/state", "2")
    await app.call("cache", "new", prefix="/state").returns()
    await app.sees("new", records=[["/state", "2"]])
