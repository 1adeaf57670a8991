"""The faults of the trial, and the cases that are made of them."""

import asyncio
import contextlib
import functools
import itertools
import os
import random
import re
import signal
import urllib.request
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from members import Flags, Processes, pause_process, wait_until
from suite.play import encode
from suite.trace import eventually, expect

from .testbeds import OarlockTestbed, Testbed

# Seconds within which a client must hear of a change.
LIMIT = 5.0
# Seconds for which a member may work on one heavy entry before that counts as lag.
HEAVY_ENTRY_SECONDS = 30
STALL_SECONDS = 4
# With these flags, a few MiB fill the memory for recent changes, and make the leader forget its log.
SMALL_BUFFERS: Flags = {"overlay-bytes": 1 << 20, "log-segment-bytes": 1 << 20, "snapshot-count": 10}


@dataclass
class Scene:
    """A running cluster, and the parts that its members play."""

    testbed: Testbed
    victim: str
    # The member at which the changes are made. No fault affects it, or its link to `other`.
    healthy: str
    other: str
    # Duration of a fault that hits all members for long.
    minutes: float

    @property
    def oarlock(self) -> OarlockTestbed:
        assert isinstance(self.testbed, OarlockTestbed)
        return self.testbed

    async def command(self, *arguments: str) -> str:
        """Runs Oarlock's command line at the healthy member."""
        return await asyncio.to_thread(self.oarlock.cluster.oarlock, *arguments, at=[self.oarlock.members[self.healthy]])

    async def fill(self, keys: int, value_bytes: int) -> None:
        await self.command("bench", "fill", f"--keys={keys}", f"--value-size={value_bytes}", "--prefix=/bulk/")

    async def metric(self, member: str, name: str) -> float:
        def read() -> float:
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with opener.open(f"{self.oarlock.members[member].url}/metrics", timeout=30) as response:
                return sum(map(float, re.findall(rf"(?m)^{name} (\S+)", response.read().decode())))

        return await asyncio.to_thread(read)

    async def elect_another(self) -> None:
        """Moves the leadership to a member that is neither the victim nor the leader."""
        cluster = self.oarlock.cluster
        healthy = cluster.members[self.healthy]
        # A write succeeds only when the election that the fault itself causes is over.
        await cluster.request("/v3/kv/put", {"key": encode("/before-election")}, at=[healthy])
        successor = self.other if await self.metric(self.healthy, "etcd_server_is_leader") else self.healthy
        command = [f"--config-file={os.devnull}", f"--endpoints={healthy.url}", "--timeout=2s", "move-leader", successor]

        async def has_moved() -> bool:
            with Processes(logs=cluster.folder) as processes:
                return await asyncio.to_thread(processes.spawn("move-leader", [cluster.programs / "oarlock", *command]).wait) == 0

        await eventually(has_moved, f"the election of {successor}")


Fault = Callable[[Scene], contextlib.AbstractAsyncContextManager[None]]


@dataclass(frozen=True)
class Case:
    fault_name: str
    fault: Fault
    # `leader` or `follower`; or `all` for a fault of all members, after which the clients are judged.
    victim: str = "all"
    # The leadership moves to another member after the fault has begun.
    has_election: bool = False
    flags: Flags = field(default_factory=dict)
    needs_proxies: bool = False
    # The number and the size of the values that are written before the clients start.
    fills: tuple[int, int] | None = None
    # Whether a follower's fault concerns its link to the leader, so that the other follower is the healthy member.
    is_about_leader: bool = False
    # The victim answers nothing, so only their own timers move the clients.
    is_silent: bool = False
    # The fault is no reason for a member to send clients away.
    keeps_streams: bool = False
    limit: float = LIMIT
    # Seconds from the first changes to the end of the fault: five session timeouts.
    seconds: float = 25
    # Session timeout of Oarlock's own clients.
    session_timeout: int = 5

    @property
    def name(self) -> str:
        runtime = [str(self.flags["runtime"])] if self.victim == "all" else []
        return "/".join([self.fault_name, self.victim, *runtime, *(["election"] if self.has_election else [])])


@contextlib.asynccontextmanager
async def hanging_calls(threads: Sequence[Path], calls: str, *options: str) -> AsyncIterator[None]:
    """Makes system calls of threads in /proc hang. Unlike a preloaded library, strace also reaches programs in Go."""
    command = ["strace", *options, "-e", f"trace={calls}", "-e", f"inject={calls}:delay_enter=1000s"]

    async def is_attached() -> bool:
        expect(tracer.poll() is None, "strace may attach to the members; that needs root, or kernel.yama.ptrace_scope=0")
        return all(f"TracerPid:\t{tracer.pid}\n" in (thread / "status").read_text() for thread in threads)

    # The calls go on when strace is killed.
    with Processes() as processes:
        tracer = processes.spawn("strace", [*command, *(f"--attach={thread.name}" for thread in threads)])
        await eventually(is_attached, "strace")
        yield


def threads_of(scene: Scene, member: str) -> list[Path]:
    return list(Path(f"/proc/{scene.testbed.pid(member)}/task").iterdir())


def thread_named(scene: Scene, member: str, name: str) -> Path:
    (thread,) = (thread for thread in threads_of(scene, member) if (thread / "comm").read_text().strip() == name)
    return thread


@contextlib.asynccontextmanager
async def lagging(scene: Scene) -> AsyncIterator[None]:
    """Fails unless the victim lacks a key at the end that was written at the beginning."""
    cluster = scene.oarlock.cluster
    key = {"key": encode("/marker")}
    await cluster.request("/v3/kv/put", key, at=[cluster.members[scene.healthy]])
    yield
    found = await cluster.request("/v3/kv/range", {**key, "serializable": True}, at=[cluster.members[scene.victim]])
    expect("kvs" not in found, f"the fault keeps {scene.victim} from applying entries")


@contextlib.asynccontextmanager
async def hanging_disk(scene: Scene) -> AsyncIterator[None]:
    process = Path(f"/proc/{scene.testbed.pid(scene.victim)}")
    async with hanging_calls([process], "fsync,fdatasync", "--follow-forks"):
        yield
        states = [(thread / "status").read_text() for thread in threads_of(scene, scene.victim)]
        expect(any("\nState:\tt" in state for state in states), f"a sync of {scene.victim} hangs")


@contextlib.asynccontextmanager
async def frozen(scene: Scene) -> AsyncIterator[None]:
    await asyncio.to_thread(pause_process, scene.testbed.pid(scene.victim))
    yield
    os.kill(scene.testbed.pid(scene.victim), signal.SIGCONT)


@contextlib.asynccontextmanager
async def blocked_core(scene: Scene) -> AsyncIterator[None]:
    async with hanging_calls([thread_named(scene, scene.victim, "oarlock-core")], "all"):
        yield


@contextlib.asynccontextmanager
async def stuck_flush(scene: Scene) -> AsyncIterator[None]:
    """Stops the thread that writes the state. The member stops applying when its memory for recent changes is full."""
    async with hanging_calls([thread_named(scene, scene.victim, "oarlock-store")], "all"):
        await scene.fill(keys=128, value_bytes=64 << 10)
        async with lagging(scene):
            yield


@contextlib.asynccontextmanager
async def stuck_heavy_entry(scene: Scene) -> AsyncIterator[None]:
    cluster = scene.oarlock.cluster
    async with hanging_calls([thread_named(scene, scene.victim, "oarlock-apply")], "all"):
        bulk = {"key": encode("/bulk/"), "range_end": encode("/bulk0")}
        await cluster.request("/v3/kv/deleterange", bulk, at=[cluster.members[scene.healthy]])
        async with lagging(scene):
            yield


@contextlib.asynccontextmanager
async def slow_snapshot(scene: Scene) -> AsyncIterator[None]:
    """Cuts the victim off until the others have forgotten entries that it lacks. Their snapshot then takes minutes."""
    victim = scene.oarlock.members[scene.victim]

    async def fill_and_check_logs() -> bool:
        await scene.fill(keys=128, value_bytes=64 << 10)
        needed = await scene.metric(scene.victim, "oarlock_last_index") + 1
        return min([await scene.metric(name, "oarlock_first_index") for name in (scene.healthy, scene.other)]) > needed

    async with scene.oarlock.peers.isolated([victim]):
        await eventually(fill_and_check_logs, f"the end of the entries that {scene.victim} lacks")
        scene.oarlock.peers.break_connections(victim)
    async with lagging(scene):
        yield
    sent = [await scene.metric(name, "oarlock_snapshot_sent_bytes_total") for name in (scene.healthy, scene.other)]
    expect(any(sent), f"{scene.victim} receives a snapshot")


@contextlib.asynccontextmanager
async def cut_links(direction: str, peers: str, scene: Scene) -> AsyncIterator[None]:
    names = [scene.other, scene.healthy] if peers == "all" else [scene.other]
    outgoing = [(scene.victim, name) for name in names] if direction != "from" else []
    incoming = [(name, scene.victim) for name in names] if direction != "to" else []
    with scene.oarlock.peers.cut(outgoing + incoming):
        yield


@contextlib.asynccontextmanager
async def load(options: Sequence[str], busy_loops: int, scene: Scene) -> AsyncIterator[None]:
    """Writes through all members for some minutes."""
    cluster = scene.oarlock.cluster
    endpoints = ",".join(member.url for member in cluster.members.values())
    bench = [f"--config-file={os.devnull}", f"--endpoints={endpoints}", "bench", "put", f"--seconds={60 * scene.minutes:.0f}"]
    with Processes(logs=cluster.folder) as processes:
        for _ in range(busy_loops):
            processes.spawn("busy", ["sh", "-c", "while :; do :; done"])
        writer = processes.spawn("bench", [cluster.programs / "oarlock", *bench, *options])
        expect(await asyncio.to_thread(writer.wait) == 0, "oarlock bench runs to its end")
    yield


@contextlib.asynccontextmanager
async def stall(scene: Scene) -> AsyncIterator[None]:
    """Blocks the core of each member. With `--runtime compact`, it shares the main thread with the sockets."""
    if scene.oarlock.members[scene.victim].flags["runtime"] == "compact":
        cores = [Path(f"/proc/{scene.testbed.pid(name)}") for name in scene.testbed.names]
    else:
        cores = [thread_named(scene, name, "oarlock-core") for name in scene.testbed.names]
    async with hanging_calls(cores, "all"):
        await asyncio.sleep(STALL_SECONDS)
    yield


@contextlib.asynccontextmanager
async def leaderless(scene: Scene) -> AsyncIterator[None]:
    async with scene.oarlock.peers.isolated(list(scene.oarlock.members.values())):
        await asyncio.sleep(STALL_SECONDS)
    yield


@contextlib.asynccontextmanager
async def rolling_upgrade(scene: Scene) -> AsyncIterator[None]:
    cluster = scene.oarlock.cluster
    for member in cluster.members.values():
        await asyncio.to_thread(member.terminate)
        member.command = [cluster.programs / "oarlockd"]
        member.start()
        await asyncio.to_thread(wait_until, member.is_ready, member.name)
        # Each mixture of releases lasts for longer than a session.
        await asyncio.sleep(6)
    await asyncio.to_thread(cluster.wait_for_release_level)
    yield


HANGING_DISK = Case("hanging-disk", hanging_disk)
FROZEN = Case("frozen", frozen, is_silent=True)
MEMBER_FAULTS = (
    HANGING_DISK,
    FROZEN,
    Case("blocked-core", blocked_core, flags={"runtime": "spread"}),
    Case("stuck-flush", stuck_flush, flags=SMALL_BUFFERS),
    Case("stuck-heavy-entry", stuck_heavy_entry, fills=(20_000, 8), limit=HEAVY_ENTRY_SECONDS + LIMIT, seconds=40),
    Case("slow-snapshot", slow_snapshot, flags={**SMALL_BUFFERS, "snapshot-rate-limit": 64 << 10}, needs_proxies=True),
)
# The cases that etcd and ZooKeeper play, too.
COMPARED = (replace(HANGING_DISK, victim="follower"), replace(HANGING_DISK, victim="leader"), replace(FROZEN, victim="follower"))


def minority_cases(chance: random.Random) -> list[Case]:
    """Returns each fault on the leader and on a follower, with and without an election. `chance` picks order and threads."""
    faults = list(MEMBER_FAULTS)
    for direction, peers in itertools.product(("to", "from", "between"), ("leader", "follower", "all")):
        fault = functools.partial(cut_links, direction, peers)
        faults.append(Case(f"cut-{direction}-{peers}", fault, needs_proxies=True, is_about_leader=peers == "leader"))

    cases = []
    for case, victim, has_election in itertools.product(faults, ("follower", "leader"), (False, True)):
        if not (case.is_about_leader and victim == "leader"):
            flags = {"runtime": chance.choice(["compact", "spread"]), **case.flags}
            cases.append(replace(case, victim=victim, has_election=has_election, flags=flags))
    chance.shuffle(cases)
    return cases


def cluster_cases() -> list[Case]:
    """Returns the faults that hit all members alike, each with both arrangements of threads."""
    overload = functools.partial(load, ["--mode=stream", "--clients=48", "--in-flight=128", "--value-size=1024"], 0)
    # Without compaction, ten minutes of overload would fill the disk.
    compaction: Flags = {"auto-compaction-mode": "periodic", "auto-compaction-retention": "30s"}
    faults = (
        Case("overload", overload, flags=compaction, keeps_streams=True),
        Case("busy-loops", functools.partial(load, ["--rate=100"], 4), keeps_streams=True),
        Case("stall", stall, session_timeout=10),
        Case("leaderless", leaderless, session_timeout=10, needs_proxies=True),
        Case("upgrade", rolling_upgrade),
    )
    return [
        replace(case, seconds=17, flags={**case.flags, "runtime": runtime})
        for case, runtime in itertools.product(faults, ("compact", "spread"))
    ]
