"""Three members of Oarlock, etcd or ZooKeeper behind one interface."""

import asyncio
import contextlib
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from from_etcd.servers import Etcd
from members import HOST, Flags, wait_until
from servers import Ensemble, Settings
from soak.faults import ClusterWithFaults, PeerNetwork, is_leader
from suite.trace import expect

# The value of `syncLimit` in ZooKeeper's sample configuration, in ticks of 2 s.
ZOOKEEPER_SYNC_LIMIT = 5


@dataclass
class Address:
    """The port at which a member speaks one protocol."""

    name: str
    port: int


class Testbed:
    """A cluster that stops when `cleanup` is closed. Members have the names n1, n2 and n3."""

    names = ("n1", "n2", "n3")
    # The folder of the members' logs.
    folder: Path

    async def start(self, cleanup: contextlib.AsyncExitStack) -> None:
        raise NotImplementedError

    def address(self, name: str, protocol: str) -> Address:
        raise NotImplementedError

    def process(self, name: str) -> subprocess.Popen[bytes] | None:
        raise NotImplementedError

    def leader(self) -> str:
        """Waits for an election if necessary, so call it in a thread."""
        raise NotImplementedError

    def is_running(self, name: str) -> bool:
        process = self.process(name)
        return process is not None and process.poll() is None

    def pid(self, name: str) -> int:
        expect(self.is_running(name), f"{name} keeps running")
        process = self.process(name)
        assert process
        return process.pid


class OarlockTestbed(Testbed):
    def __init__(self, programs: Path, flags: Flags, first_program: Path | None, *, has_proxies: bool) -> None:
        """Members start with `first_program`, if it is given. With `has_proxies`, they reach each other through `peers`."""
        self.cluster = ClusterWithFaults(programs)
        self.members = self.cluster.members
        self.folder = self.cluster.folder
        self.peers = PeerNetwork(list(self.members.values()))
        self._has_proxies = has_proxies
        self._zookeeper_ports = {name: self.cluster.reserve_port() for name in self.names}
        for name, member in self.members.items():
            member.flags = {"zookeeper-listen": f"{HOST}:{self._zookeeper_ports[name]}", **flags}
            member.command = [first_program or programs / "oarlockd"]

    async def start(self, cleanup: contextlib.AsyncExitStack) -> None:
        cleanup.push_async_callback(self.peers.close)
        cleanup.callback(self.cluster.stop)
        if self._has_proxies:
            await self.peers.open()
        await asyncio.to_thread(self.cluster.start)

    def address(self, name: str, protocol: str) -> Address:
        return Address(name, self._zookeeper_ports[name] if protocol == "zookeeper" else self.members[name].port)

    def process(self, name: str) -> subprocess.Popen[bytes] | None:
        return self.members[name].process

    def leader(self) -> str:
        return wait_until(lambda: next((name for name, member in self.members.items() if is_leader(member)), None), "a leader")


class EtcdTestbed(Testbed):
    async def start(self, cleanup: contextlib.AsyncExitStack) -> None:
        self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="oarlock-etcd-")))
        self._etcd = cleanup.enter_context(Etcd("3.6", self.folder, size=3))
        await asyncio.to_thread(self._etcd.start)

    def address(self, name: str, protocol: str) -> Address:
        return Address(name, self._etcd.members[self.names.index(name)].port)

    def process(self, name: str) -> subprocess.Popen[bytes] | None:
        return self._etcd.members[self.names.index(name)].process

    def leader(self) -> str:
        return self._etcd.leader().name


class ZooKeeperTestbed(Testbed):
    async def start(self, cleanup: contextlib.AsyncExitStack) -> None:
        self._ensemble = Ensemble("zookeeper", size=3, settings=Settings(sync_limit=ZOOKEEPER_SYNC_LIMIT))
        self.folder = self._ensemble.folder
        cleanup.push(self._ensemble)
        await asyncio.to_thread(self._ensemble.__enter__)

    def address(self, name: str, protocol: str) -> Address:
        return Address(name, self._ensemble.members[self.names.index(name) + 1].port)

    def process(self, name: str) -> subprocess.Popen[bytes] | None:
        return self._ensemble.members[self.names.index(name) + 1].process

    def leader(self) -> str:
        return self.names[self._ensemble.leader() - 1]
