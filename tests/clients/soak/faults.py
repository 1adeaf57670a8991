"""The faults of a long run. Each is a context manager that undoes the fault at its end."""

import asyncio
import contextlib
import functools
import itertools
import random
import signal
import urllib.request
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path

from members import HOST, Member, loopback_url
from suite.actor import Actor
from suite.clusters import Cluster
from suite.drivers import EVENT_LOOP_DRIVERS
from suite.proxy import CHUNK_BYTES, Direction
from suite.trace import expect

# A fault yields its description.
Fault = contextlib.AbstractAsyncContextManager[str]
# The name of a member that has opened a connection without giving its address.
UNKNOWN_MEMBER = ""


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
    """Proxies for the connections between members. The traffic of a link that is cut waits, as it does in a partition."""

    def __init__(self, members: Sequence[Member]) -> None:
        self._members = members
        self._names = [UNKNOWN_MEMBER, *(member.name for member in members)]
        # Each direction of each link, by the names of the sender and the receiver.
        self._is_open = {link: asyncio.Event() for link in itertools.product(self._names, repeat=2)}
        self._connections: dict[asyncio.Future[tuple[None, None]], tuple[str, str]] = {}
        self._listeners: list[asyncio.Server] = []
        self._recognized: set[tuple[str, str]] = set()

    async def open(self) -> None:
        """Makes the members advertise the proxies. Call it before they start."""
        for is_open in self._is_open.values():
            is_open.set()
        for member in self._members:
            self._listeners.append(await asyncio.start_server(functools.partial(self._serve, member), HOST, 0))
            member.peer_url = loopback_url(self._listeners[-1].sockets[0].getsockname()[1])

    async def close(self) -> None:
        for listener in self._listeners:
            listener.close()
        for relays in self._connections:
            relays.cancel()
        # Connections that were just accepted need a moment to start their tasks, which end with the event loop.
        await asyncio.sleep(0.1)

    @contextlib.contextmanager
    def cut(self, links: Sequence[tuple[str, str]]) -> Iterator[None]:
        """Holds back what the first member of each pair sends to the second."""
        for link in links:
            expect(UNKNOWN_MEMBER in link or link in self._recognized, f"the proxies recognize the link {link}")
            self._is_open[link].clear()
        yield
        for link in links:
            self._is_open[link].set()

    @contextlib.asynccontextmanager
    async def isolated(self, members: Sequence[Member]) -> AsyncIterator[str]:
        outgoing = [(member.name, other) for member in members for other in self._names if other != member.name]
        with self.cut([*outgoing, *((other, name) for name, other in outgoing)]):
            yield f"cut {names(members)} off from the other members"

    def break_connections(self, member: Member) -> None:
        """Closes a member's connections, so that the traffic that waits there is lost."""
        for relays, ends in self._connections.items():
            if member.name in ends:
                relays.cancel()

    async def _serve(self, receiver: Member, from_sender: asyncio.StreamReader, to_sender: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.closing(to_sender):
            # The handshake contains the sender's address, except that of a probe, which carries no Raft messages.
            # It may also contain the receiver's.
            handshake = await from_sender.read(CHUNK_BYTES)
            others = (member for member in self._members if member is not receiver)
            sender = next((member.name for member in others if member.peer_url.encode() in handshake), UNKNOWN_MEMBER)
            from_receiver, to_receiver = await asyncio.open_connection(HOST, receiver.peer_port)
            self._recognized.add((sender, receiver.name))

            relays = asyncio.gather(
                self._relay(self._is_open[sender, receiver.name], from_sender, to_receiver, handshake),
                self._relay(self._is_open[receiver.name, sender], from_receiver, to_sender, b""),
            )
            self._connections[relays] = (sender, receiver.name)
            relays.add_done_callback(self._connections.pop)
            await relays

    async def _relay(
        self, is_open: asyncio.Event, source: asyncio.StreamReader, target: asyncio.StreamWriter, read: bytes
    ) -> None:
        with contextlib.suppress(OSError), contextlib.closing(target):
            while data := read or await source.read(CHUNK_BYTES):
                read = b""
                await is_open.wait()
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
async def blocked(actors: Sequence[Actor], seconds: float) -> AsyncIterator[str]:
    calls = [actor.call("block", seconds=seconds) for actor in actors]
    yield f"block the event loop of {names(actors)} during {seconds} s"
    for call in calls:
        await call.returns()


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
    # Each actor has the name of its driver.
    looping = [actor for actor in some if actor.name in EVENT_LOOP_DRIVERS]
    if looping and chance.random() < 0.5:
        of_clients = blocked(looping, chance.choice([1, 2.5, 5]))
    return chance.choices([[of_members], [of_clients], [of_members, of_clients]], weights=[2, 1, 1])[0]
