"""TCP proxies between a client and the members, which refuse, delay and hold back traffic."""

import asyncio
import base64
import contextlib
import enum
import time
from collections.abc import Sequence
from typing import Protocol

from members import HOST, ReservedPort

from .trace import Trace, expect, within_step

CHUNK_BYTES = 1 << 18
# Bytes of recent responses that a link remembers.
REMEMBERED_BYTES = 1 << 14


class Direction(enum.Flag):
    NONE = 0
    REQUESTS = enum.auto()
    RESPONSES = enum.auto()
    BOTH = REQUESTS | RESPONSES


class Server(Protocol):
    """A member or a balancer."""

    name: str
    port: int


def contains(data: bytes, text: str) -> bool:
    """Returns whether traffic has a field with exactly this text, in protobuf or in JSON."""
    return text.encode() in data or base64.b64encode(text.encode()) in data


class Trap:
    """A fault for the first request that contains a text. From then on, the client hears nothing on that connection."""

    def __init__(self, text: str, withholds: Direction) -> None:
        self.text = text
        self.withholds = withholds
        self.caught: asyncio.Future[Connection] = asyncio.get_running_loop().create_future()
        self.request = b""

    async def sprung(self) -> "Connection":
        return await within_step(asyncio.shield(self.caught), f"a request with {self.text!r}")

    async def deliver(self) -> None:
        """Passes the withheld request on, whatever its client has done since, and gives the member time to execute it."""
        connection = await self.sprung()
        expect(not connection.member_has_closed, "the member still waits for the withheld request")
        connection.link.network.trace.add("proxy", f"delivers the request with {self.text!r}")
        connection.to_member.write(self.request)
        await asyncio.sleep(1)


class AnswerBarrier:
    """Holds back each response with one of some texts, until every link has one. The first link's then arrives first.

    A client waits only 250 ms for further answers to a survey, which members and proxies on a loaded machine can miss.
    """

    def __init__(self, texts: Sequence[str], links: Sequence["Link"]) -> None:
        self._texts = texts
        self._first = links[0]
        self._barrier = asyncio.Barrier(len(links))
        self.has_opened = asyncio.Event()

    async def wait(self, link: "Link", response: bytes) -> None:
        if any(contains(response, text) for text in self._texts):
            with contextlib.suppress(asyncio.BrokenBarrierError):
                await self._barrier.wait()
                await asyncio.sleep(0 if link is self._first else 0.02)
                self.has_opened.set()

    async def remove(self) -> None:
        await self._barrier.abort()


class Connection:
    def __init__(self, link: "Link", to_client: asyncio.StreamWriter, to_member: asyncio.StreamWriter) -> None:
        self.link = link
        self.to_client = to_client
        self.to_member = to_member
        self.member_has_closed = False
        # Is cleared while the member at the other end is silent, but the balancer before it is not.
        self.is_answered = asyncio.Event()
        self.is_answered.set()
        self._dropped = Direction.NONE

    def cut(self) -> None:
        self.to_client.transport.abort()
        self.to_member.transport.abort()

    async def relay(self, source: asyncio.StreamReader, direction: Direction) -> None:
        """Passes on one direction, in order. Reads ahead, so that delays do not add up."""
        chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()
        await asyncio.gather(self._read(source, direction, chunks), self._write(direction, chunks))

    async def _read(self, source: asyncio.StreamReader, direction: Direction, chunks: asyncio.Queue[tuple[float, bytes]]) -> None:
        with contextlib.suppress(OSError):
            while data := await source.read(CHUNK_BYTES):
                chunks.put_nowait((time.monotonic(), data))
        if direction is Direction.RESPONSES:
            self.member_has_closed = True
        chunks.put_nowait((time.monotonic(), b""))

    async def _write(self, direction: Direction, chunks: asyncio.Queue[tuple[float, bytes]]) -> None:
        target = self.to_member if direction is Direction.REQUESTS else self.to_client
        while True:
            arrived, data = await chunks.get()
            if direction is Direction.RESPONSES and self.link.network.response_delay:
                await asyncio.sleep(arrived + self.link.network.response_delay - time.monotonic())
            if direction is Direction.RESPONSES and self.link.network.barrier:
                await self.link.network.barrier.wait(self.link, data)
            await self.link.is_open[direction].wait()
            await self.is_answered.wait()
            if direction is Direction.REQUESTS:
                self._check_trap(data)
            is_passed_on = direction not in self._dropped and not target.is_closing()
            if not data:
                if is_passed_on:
                    target.close()
                return
            if is_passed_on:
                target.write(data)
                self.link.record(data, direction)

    def _check_trap(self, data: bytes) -> None:
        trap = self.link.network.trap
        if trap and not trap.caught.done() and contains(data, trap.text):
            self.link.network.trace.add("proxy", f"catches the request with {trap.text!r} for {self.link.member}")
            self._dropped = trap.withholds
            trap.request = data
            trap.caught.set_result(self)


class Link:
    """The proxy between one client and one member."""

    def __init__(self, network: "Network", server: Server, host: str, port: ReservedPort) -> None:
        self.network = network
        self.member = server.name
        self.port = port
        self.is_open = {Direction.REQUESTS: asyncio.Event(), Direction.RESPONSES: asyncio.Event()}
        self.recent_responses = b""
        self._host = host
        self._member_port = server.port
        self._listener: asyncio.Server | None = None
        # The task of each client's connection, which has no `Connection` until the member has accepted it.
        self._relays: dict[asyncio.Task[None], Connection | None] = {}

    async def open(self) -> None:
        for event in self.is_open.values():
            event.set()
        for connection in self.connections():
            connection.is_answered.set()
        if not self._listener:
            self._listener = await asyncio.start_server(self._accept, self._host, self.port.number)

    def connections(self) -> list[Connection]:
        return [connection for connection in self._relays.values() if connection]

    def redirect(self, server: Server) -> None:
        """Breaks all connections, and leads new ones to another server, as if that had taken over the address."""
        self.network.trace.add("proxy", f"at port {self.port.number} now leads to port {server.port}")
        self._member_port = server.port
        self.cut()

    def hold(self, directions: Direction) -> None:
        for direction in directions:
            self.is_open[direction].clear()

    def refuse(self, spared: Connection | None = None) -> None:
        if self._listener:
            self._listener.close()
            self._listener = None
        self.cut(spared)

    def cut(self, spared: Connection | None = None) -> None:
        for relay, connection in list(self._relays.items()):
            if connection is None or connection is not spared:
                relay.cancel()

    def record(self, data: bytes, direction: Direction) -> None:
        if direction is Direction.RESPONSES:
            self.recent_responses = (self.recent_responses + data)[-REMEMBERED_BYTES:]
        else:
            self.network.has_sent.set()

    def _accept(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        async def serve() -> None:
            with contextlib.suppress(OSError):
                from_member, to_member = await asyncio.open_connection(HOST, self._member_port)
                connection = self._relays[relay] = Connection(self, to_client, to_member)
                with contextlib.closing(to_member):
                    await asyncio.gather(
                        connection.relay(from_client, Direction.REQUESTS), connection.relay(from_member, Direction.RESPONSES)
                    )

        def forget(_relay: object) -> None:
            del self._relays[relay]
            to_client.close()

        self.network.accepted_connections += 1
        relay = asyncio.create_task(serve())
        relay.add_done_callback(forget)
        self._relays[relay] = None
        if not self._listener:
            relay.cancel()  # The kernel accepted the connection just before the link began to refuse.


class Network:
    """The links of one client. Its faults apply to all members."""

    def __init__(
        self, trace: Trace, client: str, servers: Sequence[Server], addresses: Sequence[str] = (), *, is_balanced: bool = False
    ) -> None:
        """With `addresses`, the links differ by these, and share a port. `is_balanced` says that the server is a balancer."""
        self.trace = trace
        if addresses:
            # Only a reservation at all addresses finds a port that is free at each. Nobody listens at all of them.
            port = ReservedPort("0.0.0.0")
            self.links = [Link(self, server, address, port) for server, address in zip(servers, addresses, strict=True)]
        else:
            self.links = [Link(self, server, HOST, ReservedPort()) for server in servers]
        self._is_balanced = is_balanced
        self.accepted_connections = 0
        self.response_delay = 0.0
        self.barrier: AnswerBarrier | None = None
        self.trap: Trap | None = None
        self.has_sent = asyncio.Event()
        self._client = client

    async def open(self) -> None:
        for link in self.links:
            await link.open()

    def close(self) -> None:
        for link in self.links:
            link.refuse()
            link.port.close()

    async def heal(self) -> None:
        """Ends all faults but traps. Traffic that was held back arrives now."""
        self._note("is healed")
        self.response_delay = 0.0
        await self.open()

    def hold(self, directions: Direction = Direction.BOTH) -> None:
        """Holds traffic back. New connections are still accepted."""
        self._note(f"holds back: {directions.name}")
        for link in self.links:
            link.hold(directions)

    def refuse(self, spared: Connection | None = None) -> None:
        """Breaks all connections but `spared`, and refuses new ones."""
        self._note("refuses connections")
        for link in self.links:
            link.refuse(spared)

    def cut(self) -> None:
        """Breaks all connections once."""
        self._note("breaks its connections")
        for link in self.links:
            link.cut()

    def delay_responses(self, seconds: float) -> None:
        self._note(f"delays responses by {seconds} s")
        self.response_delay = seconds

    def silence_member_that_sent(self, text: str) -> None:
        links = [link for link in self.links if contains(link.recent_responses, text)]
        expect(bool(links), f"a member has sent {text!r}")
        if self._is_balanced:
            # A balancer leaves the connections to such a member open, and leads new ones to another.
            self._note("holds back all traffic of its present connections")
            for connection in links[0].connections():
                connection.is_answered.clear()
        else:
            self._note(f"holds back all traffic of {links[0].member}")
            links[0].hold(Direction.BOTH)

    def redirect(self, server: Server) -> None:
        for link in self.links:
            link.redirect(server)

    def answer_together(self, *texts: str) -> AnswerBarrier:
        self.barrier = AnswerBarrier(texts, self.links)
        return self.barrier

    def lose_response_to(self, text: str) -> Trap:
        self.trap = Trap(text, Direction.RESPONSES)
        return self.trap

    def withhold_request_with(self, text: str) -> Trap:
        self.trap = Trap(text, Direction.BOTH)
        return self.trap

    async def next_request(self) -> None:
        """Waits until the client sends something. For an idle client, that is mostly a keep-alive."""
        self.has_sent.clear()
        await within_step(self.has_sent.wait(), f"a request of {self._client}")

    def _note(self, text: str) -> None:
        self.trace.add("proxy", f"of {self._client} {text}")
