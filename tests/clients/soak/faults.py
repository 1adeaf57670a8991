"""The faults of a long run. Each is a context manager that undoes the fault at its end."""

import asyncio
import contextlib
import functools
import random
import signal
import urllib.request
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from members import HOST, Member, loopback_url
from suite.actor import Actor
from suite.clusters import Cluster
from suite.proxy import CHUNK_BYTES, Direction
from suite.trace import expect

# A fault yields its description.
Fault = contextlib.AbstractAsyncContextManager[str]


class ClusterWithFaults(Cluster):
    """Three members with the default election timeout."""

    def __init__(self, programs: Path) -> None:
        super().__init__(programs)
        for member in self.add_members("n1", "n2", "n3"):
            member.flags = {}

    def start(self) -> None:
        self.found(list(self.members.values()))
        self.wait_for_release_level()

    def expect_all_running(self) -> None:
        for member in self.members.values():
            expect(member.process is not None and member.process.poll() is None, f"{member.name} keeps running")

    async def choose(self, chance: random.Random) -> list[Member]:
        """Returns the leader, a follower, or two or three members."""
        members = list(self.members.values())
        chance.shuffle(members)
        leaders = [member.name for member in members if await asyncio.to_thread(is_leader, member)]
        members.sort(key=lambda member: member.name not in leaders)
        return chance.choices([members[:1], members[-1:], members[:2], members], weights=[5, 3, 1, 1])[0]


def is_leader(member: Member) -> bool:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"{member.url}/metrics", timeout=2) as response:
            return b"\netcd_server_is_leader 1" in response.read()
    except OSError:
        return False


def names(parts: Sequence[Member] | Sequence[Actor]) -> str:
    return " ".join(part.name for part in parts)


class PeerNetwork:
    """Proxies for the connections between members. The traffic of isolated members waits, as it does in a partition."""

    def __init__(self, members: Sequence[Member]) -> None:
        self._members = members
        self._is_connected = {member.name: asyncio.Event() for member in members}
        self._listeners: list[asyncio.Server] = []
        self._senders: set[str] = set()

    async def open(self) -> None:
        """Makes the members advertise the proxies. Call it before they start."""
        for member in self._members:
            self._is_connected[member.name].set()
            self._listeners.append(await asyncio.start_server(functools.partial(self._serve, member), HOST, 0))
            member.peer_url = loopback_url(self._listeners[-1].sockets[0].getsockname()[1])

    async def close(self) -> None:
        for listener in self._listeners:
            listener.close()
        # Connections that were just accepted need a moment to start their tasks, which end with the event loop.
        await asyncio.sleep(0.1)

    @contextlib.asynccontextmanager
    async def isolated(self, members: Sequence[Member]) -> AsyncIterator[str]:
        for member in members:
            expect(member.name in self._senders, f"the proxies recognize the connections of {member.name}")
            self._is_connected[member.name].clear()
        yield f"cut {names(members)} off from the other members"
        for member in members:
            self._is_connected[member.name].set()

    async def _serve(self, receiver: Member, from_sender: asyncio.StreamReader, to_sender: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.closing(to_sender):
            # The handshake contains the sender's address, except that of a probe, which carries no Raft messages.
            handshake = await from_sender.read(CHUNK_BYTES)
            ends = [receiver, *(member for member in self._members if member.peer_url.encode() in handshake)]
            from_receiver, to_receiver = await asyncio.open_connection(HOST, receiver.peer_port)
            self._senders.update(member.name for member in ends[1:])
            await asyncio.gather(
                self._relay(ends, from_sender, to_receiver, handshake), self._relay(ends, from_receiver, to_sender, b"")
            )

    async def _relay(self, ends: list[Member], source: asyncio.StreamReader, target: asyncio.StreamWriter, read: bytes) -> None:
        with contextlib.suppress(OSError), contextlib.closing(target):
            while data := read or await source.read(CHUNK_BYTES):
                read = b""
                for member in ends:
                    await self._is_connected[member.name].wait()
                target.write(data)
                await target.drain()


@contextlib.asynccontextmanager
async def killed(members: Sequence[Member]) -> AsyncIterator[str]:
    for member in members:
        member.kill()
    yield f"kill {names(members)}"
    for member in members:
        member.start()


@contextlib.asynccontextmanager
async def frozen(members: Sequence[Member]) -> AsyncIterator[str]:
    processes = [member.process for member in members if member.process]
    for process in processes:
        process.send_signal(signal.SIGSTOP)
    yield f"freeze {names(members)}"
    for process in processes:
        process.send_signal(signal.SIGCONT)


@contextlib.asynccontextmanager
async def paused(actors: Sequence[Actor]) -> AsyncIterator[str]:
    for actor in actors:
        await actor.pause()
    yield f"pause {names(actors)}"
    for actor in actors:
        actor.resume()


@contextlib.asynccontextmanager
async def cut_off(actors: Sequence[Actor], members: Sequence[Member], held: Direction) -> AsyncIterator[str]:
    """Holds traffic between clients and members back. With `Direction.NONE`, refuses their connections instead."""
    for actor in actors:
        for link in actor.network.links:
            if link.member in [member.name for member in members]:
                if held:
                    link.hold(held)
                else:
                    link.refuse()
    yield f"cut {names(actors)} off from {names(members)}: {f'hold {held.name}' if held else 'refuse'}"
    for actor in actors:
        await actor.network.heal()


@contextlib.asynccontextmanager
async def slowed(actors: Sequence[Actor], seconds: float) -> AsyncIterator[str]:
    for actor in actors:
        actor.network.delay_responses(seconds)
    yield f"delay responses to {names(actors)} by {seconds} s"
    for actor in actors:
        await actor.network.heal()


async def draw(chance: random.Random, cluster: ClusterWithFaults, peers: PeerNetwork, actors: list[Actor]) -> Sequence[Fault]:
    """Returns a fault of members, one of clients, or both."""
    members = await cluster.choose(chance)
    everywhere = list(cluster.members.values())
    some = chance.sample(actors, chance.randint(1, min(2, len(actors))))
    held = chance.choice([Direction.NONE, Direction.REQUESTS, Direction.RESPONSES, Direction.BOTH])
    of_members = chance.choice([killed(members), frozen(members), peers.isolated(members), cut_off(actors, members, held)])
    of_clients = chance.choice([paused(some), cut_off(some, everywhere, held), slowed(some, chance.choice([0.4, 1.5]))])
    return chance.choices([[of_members], [of_clients], [of_members, of_clients]], weights=[2, 1, 1])[0]
