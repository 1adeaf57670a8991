"""Measures one group of the cells of bench/compare: prepares its clusters, and lets them take turns."""

# The modules that start servers and load have no annotations.
# mypy: allow-untyped-calls

import os
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import baselines, scenes
from .cells import AGED_DATA, Cell, CellGroup
from .client_libraries import cpu_seconds
from .runs import Bench, Record, say
from .servers import ZOOKEEPER_LISTEN, Cluster, Clusters, Trouble

# Names for Oarlock with the arrangement of threads that is not this machine's default, and for another build of it.
OTHER_RUNTIME = "other-runtime"
OTHER_BUILD = "other-build"
# Factor by which ZooKeeper's unmeasured first round is longer than the others, so that the JVM has compiled what it runs.
JVM_WARM_UP_FACTOR = 4
# A cluster is quiet if it uses less than this share of a core.
QUIET_CORES = 0.15
QUIET_SECONDS = 0.1
QUIET_SECONDS_MAX = 10

Target = Cluster | baselines.Baseline
Report = dict[str, Any]


@dataclass(frozen=True)
class MatrixRun:
    binaries: Path
    # Directory with the `oarlockd` of OTHER_BUILD.
    other_binaries: Path | None
    # Servers that can run, including the variants of Oarlock.
    servers: list[str]
    rounds: int
    seconds: float
    warm_up: float
    record: Record

    def measure_group(self, group: CellGroup) -> None:
        """Measures all cells in each round before the next begins, so that the rounds of a cell are far apart."""
        with Clusters() as clusters, baselines.started(self.binaries, clusters.base) as limits:
            running = self.start(group, clusters)
            for cluster in running.values():
                self.prepare(group, cluster)

            for number in range(self.rounds):
                for cluster in running.values():
                    ask_leader_first(cluster)
                for cell in group.cells:
                    turns: list[tuple[str, Target]] = list(running.items())
                    if limits and cell.kind == "put" and group.peer == "etcd" and not group.is_secure:
                        turns.append((baselines.BARE, limits[baselines.BARE]))
                    # No server is always the one that follows another's load.
                    for server, target in reversed(turns) if number % 2 else turns:
                        report = self.run(group, cell, target, self.seconds, number)
                        self.record.add(cell=cell.name, server=server, round=number, report=report)
                say(f"{group.title}: round {number + 1} of {self.rounds} is done")

            # An orderly stop of etcd takes longer than a round.
            for cluster in running.values():
                for node in cluster.asked:
                    cluster.kill(node)

    def start(self, group: CellGroup, clusters: Clusters) -> dict[str, Cluster]:
        certificates = self.make_certificates(clusters.base) if group.is_secure else ""
        flags = ["--client-cert-auth=false"] if group.is_secure else []
        own_flags = [*flags, ZOOKEEPER_LISTEN] if group.peer == "zookeeper" else flags

        running = {}
        for name, kind, its_flags, binaries in [
            (OTHER_BUILD, "oarlock", own_flags, self.other_binaries),
            ("oarlock", "oarlock", own_flags, self.binaries),
            (group.peer, group.peer, flags, self.binaries),
            (OTHER_RUNTIME, "oarlock", [*own_flags, f"--runtime={other_runtime()}"], self.binaries),
        ]:
            if binaries and name in self.servers:
                os.environ["OARLOCKD"] = str(binaries / "oarlockd")
                running[name] = clusters.start(kind, name, flags=its_flags, certificates=certificates)
        return running

    def make_certificates(self, within: Path) -> str:
        directory = str(within / "certificates")
        holders = ["--member", "all=127.0.0.1", "--user", "root"]
        subprocess.run([self.binaries / "oarlock", "certs", "make", directory, *holders], check=True, stdout=subprocess.DEVNULL)
        return directory

    def prepare(self, group: CellGroup, cluster: Cluster) -> None:
        """Creates users and keys, and runs each cell once without measuring it."""
        if group.is_secure:
            scenes.log_in(cluster, ["root", "app"])
            cluster.user = "app"
        if group.is_aged:
            self.age(cluster)

        for cell in group.cells:
            if cell.needs_keys:
                self.load(cluster, f"{cell.work} --api {group.peer} --fill --seconds 0.5 --warm-up 0")
            if cluster.kind == "zookeeper":
                self.run(group, cell, cluster, JVM_WARM_UP_FACTOR * self.seconds, self.rounds)
        wait_until_quiet(cluster)

    def age(self, cluster: Cluster) -> None:
        """Writes all aged keys twice, and compacts their history."""
        for _ in range(2):
            self.load(cluster, f"fill --api etcd --clients 256 {AGED_DATA}")
        scenes.compact(cluster)

    def load(self, cluster: Cluster, work: str) -> None:
        if failure := Bench(self.binaries).run(cluster, work.split(), patience=900).get("failed"):
            raise Trouble(f"`oarlock bench {work}` failed on {cluster.kind}: {failure}")

    def run(self, group: CellGroup, cell: Cell, target: Target, seconds: float, round_number: int) -> Report:
        bench = Bench(self.binaries)
        report: Report
        if cell.kind == "curator":
            report = bench.curator(target, [*cell.work.split()[1:], seconds, JVM_WARM_UP_FACTOR * self.warm_up])
        else:
            report = bench.run(target, [*cell.arguments(seconds, self.warm_up, round_number), "--api", group.peer])
        return report | {"server_cpu_ms_afterwards": 1000 * wait_until_quiet(target)}


def other_runtime() -> str:
    """Returns the arrangement of threads that is not the default on this machine."""
    return "spread" if len(os.sched_getaffinity(0)) <= 2 else "compact"


def ask_leader_first(cluster: Cluster) -> None:
    """Makes a single client use the leader. Otherwise chance would give one server a further hop."""
    leader = cluster.leader()
    cluster.asked = sorted(cluster.asked, key=lambda node: node != leader)


def wait_until_quiet(target: Target) -> float:
    """Waits for the background work that would slow the next server. Returns the CPU time until then, in seconds."""
    pids = target.pids().split(",")
    first: float = cpu_seconds(pids)
    latest = first
    for _ in range(round(QUIET_SECONDS_MAX / QUIET_SECONDS)):
        time.sleep(QUIET_SECONDS)
        previous, latest = latest, cpu_seconds(pids)
        if latest - previous < QUIET_CORES * QUIET_SECONDS:
            break
    return latest - first
