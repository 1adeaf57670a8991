#!/usr/bin/env python3
"""Moves two nodes of Patroni from etcd to Oarlock while PostgreSQL takes writes. The primary must stay the primary."""

import contextlib
import functools
import json
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "cluster"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "zookeeper/programs"))

from members import HOST, wait_until
from patroni import Patroni
from program import SESSION_TIMEOUT, ProgramError, request, retry

from from_etcd.balanced_move import INSTALLED, BalancedMove, argument_parser, report, work_folder
from from_etcd.servers import Cluster, ServerError, run
from from_etcd.traffic import BackgroundWriter


class PatroniOnEtcd(Patroni):
    def work(self, batch: int) -> None:
        """Changes a setting through the store, and checks that both nodes have it and all rows."""
        retry(functools.partial(self.write, batch), f"batch {batch}")
        retry(functools.partial(self.check, batch + 1), f"the data of batch {batch}")

    def roles(self) -> list[tuple[str, int, str]]:
        """Returns what a failover or a demotion would change: each node's role, timeline and start of PostgreSQL."""
        nodes = [json.loads(request(port, "/patroni")) for port in self.api_ports]
        return [(node["role"], node["timeline"], node["postmaster_start_time"]) for node in nodes]

    def row_writer(self) -> BackgroundWriter:
        """Returns a writer on the current primary. Its rows advance the log position, which Patroni writes to the store."""
        primary = self._primary()
        self._query(primary, "CREATE TABLE numbers (number int)")

        def write(number: int) -> int:
            try:
                return int(self._query(primary, f"INSERT INTO numbers VALUES ({number}) RETURNING txid_current()")[0])
            except ProgramError as error:
                raise ServerError(error) from None

        return BackgroundWriter(write, interval=0.1)

    def check_switchover(self) -> None:
        primary = self._primary()
        request(self.api_ports[primary], "/switchover", json.dumps({"leader": f"node{primary}"}))
        wait_until(lambda: self._primary() != primary, "the switchover", retry_on=(ProgramError,))
        # Patroni does not apply a setting that changes while its PostgreSQL restarts.
        retry(functools.partial(request, self.api_ports[primary], "/replica"), "the former primary")

    def _settings(self, node: int) -> dict[str, object]:
        settings = super()._settings(node)
        del settings["zookeeper"]
        # Without `use_proxies`, Patroni asks for the members' addresses, and bypasses the balancer.
        return {**settings, "etcd3": {"hosts": [self.connect_string], "use_proxies": True}}


def leader_record(move: BalancedMove, cluster: Cluster) -> object:
    """Returns Patroni's leader key with its revisions and its lease."""
    found = run([move.etcd.programs / "etcdctl", *cluster.client_flags(), "get", "/service/conformance/leader", "-w", "json"])
    return json.loads(found)["kvs"]


def check_move(move: BalancedMove, patroni: PatroniOnEtcd, observation: float) -> None:
    patroni.work(0)
    roles = patroni.roles()
    leader = leader_record(move, move.etcd)

    with patroni.row_writer() as writer:
        writer.wait_for_writes()
        began = time.monotonic()
        move.follow()
        patroni.work(1)
        move.verify()
        move.switch()
        time.sleep(observation)
        pause = writer.longest_pause(began)
    report(f"PostgreSQL took {len(writer.acknowledged)} writes, at most {pause:.2f} s apart, and refused {len(writer.errors)}")

    assert not writer.errors, writer.errors[0]
    assert patroni.roles() == roles, f"{roles} became {patroni.roles()}"
    assert leader_record(move, move.oarlock) == leader, "the leader key has changed"
    patroni.work(2)
    patroni.check_switchover()
    patroni.work(3)


def main() -> None:
    parser = argument_parser(__doc__)
    observe = "time after the switch in which no failover may happen; default: twice the TTL of the leader's lease"
    parser.add_argument("--observe", type=float, default=2 * SESSION_TIMEOUT, metavar="SECONDS", help=observe)
    arguments = parser.parse_args()
    installation = INSTALLED / "patroni-etcd3"
    assert installation.exists(), "Patroni is missing: run deploy/setup.sh --etcd-move"

    with work_folder(arguments.logs) as folder, BalancedMove(arguments.programs, folder) as move, contextlib.ExitStack() as stack:
        # Root runs Patroni as another user.
        folder.chmod(0o711)
        home = folder / "patroni"
        home.mkdir()

        move.start_etcd()
        patroni = PatroniOnEtcd(installation, home, home, f"{HOST}:{move.port}", stack)
        patroni.start()
        check_move(move, patroni, arguments.observe)
    report("ok: Patroni has moved without a failover, and a switchover works on Oarlock")


if __name__ == "__main__":
    main()
