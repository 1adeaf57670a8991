#!/usr/bin/env python3
"""Compiles the blocks of docs/guides/java.md, runs them in competing processes, and checks what the page says about them.

Prints `ok NAME` or `FAIL NAME: why` for each check, and finally `1..N` with their number. The checks of a scenario build on
each other, so its first failure ends it. Jars and logs are below ~/.cache/oarlock/conformance/zookeeper-java-guide.
"""

import argparse
import contextlib
import itertools
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))
sys.path.insert(0, str(HERE.parent / "java"))
sys.path.insert(0, str(HERE.parents[2] / "cluster"))

import suites
from members import HOST, Member, Processes, free_ports, loopback_url, wait_until
from servers import CHECKOUT, JAVA, KINDS, Ensemble, exit_on_signals

PAGE = CHECKOUT / "docs/guides/java.md"
CACHE = suites.CACHE.with_name("zookeeper-java-guide")
# The examples by the names in the events of Instance.java.in. ShedLock is in neither group, because it uses no session.
LOCKS = ("mutex", "registry")
LEADERS = ("latch", "initiator")
# Seconds. The pause is longer than the session timeout of the page, so that an expiry cannot be mistaken for its end.
FAILOVER_PAUSE = 15
TIMEOUT = 120

# Starts an instance with a name and the members' addresses.
Start = Callable[[str, str], "Instance"]
# Yields the name of each check before it carries it out.
Scenario = Callable[[Ensemble, Start], Iterator[str]]


def prepare() -> None:
    """Puts the page's blocks into the program, and compiles it."""
    page = PAGE.read_text()
    blocks = re.findall(r"^```java\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    parts = (HERE / "Instance.java.in").read_text().split("// BLOCK\n")
    source = CACHE / "Instance.java"
    CACHE.mkdir(parents=True, exist_ok=True)
    source.write_text("".join(part + block for part, block in zip(parts, [*blocks, ""], strict=True)))
    suites.build(HERE / "pom.xml", [source], CACHE)

    # The page writes "`a` 1.2.3" or "`a` and `b` 1.2.3".
    for artifact, version in re.findall(r"`([a-z-]+)`(?=(?:\sand\s`[a-z-]+`)?\s(\d+\.\d+\.\d+))", page):
        if not (CACHE / f"lib/{artifact}-{version}.jar").exists():
            raise ValueError(f"the page names {artifact} {version}, which pom.xml does not have")


class Instance:
    """A process that runs all examples, and the events that it has printed."""

    def __init__(self, log: Path, addresses: str) -> None:
        self.log = log
        command = [*JAVA, "-Xmx256m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{CACHE}/classes:{CACHE}/lib/*"]
        command += ["Instance", addresses]
        with log.open("w") as events, log.with_suffix(".err").open("w") as errors:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=events, stderr=errors)

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()

    def send(self, command: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{command}\n".encode())
        self.process.stdin.flush()

    def events(self) -> list[str]:
        return re.findall(r"^event (.*)\n", self.log.read_text(), re.MULTILINE)

    def token(self) -> int:
        return next(int(event.split()[1]) for event in self.events() if event.startswith("token "))

    def works(self, tool: str) -> bool:
        events = self.events()
        return events.count(f"start {tool}") > events.count(f"stop {tool}")

    def await_event(self, event: str, count: int = 1) -> None:
        wait_until(lambda: self.events().count(event) >= count, f"`{event}` in {self.log}", TIMEOUT)

    def await_work(self, *tools: str) -> None:
        wait_until(lambda: all(map(self.works, tools)), f"work of {tools} in {self.log}", TIMEOUT)

    def await_skips(self) -> None:
        """Waits until ShedLock has skipped a run that began after this call."""
        self.await_event("skip shedlock", self.events().count("skip shedlock") + 2)

    def await_standby(self) -> None:
        """Waits until the instance is queued behind another one, and checks that it has started no work."""
        self.send("await-rivals")
        self.await_event("queued")
        self.await_skips()
        self.assert_never("start", *LOCKS, *LEADERS, "shedlock")

    def assert_never(self, verb: str, *tools: str) -> None:
        found = {f"{verb} {tool}" for tool in tools} & set(self.events())
        assert not found, f"{self.log} has {sorted(found)}"


def oarlock(ensemble: Ensemble, port: int, *arguments: str) -> subprocess.CompletedProcess[str]:
    assert ensemble.programs
    command = [str(ensemble.programs / "oarlock"), "--endpoints", loopback_url(port), *arguments]
    environment = {"PATH": os.environ["PATH"], "HOME": str(ensemble.folder)}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)


def succeeds(ensemble: Ensemble, port: int, *arguments: str) -> str:
    done = oarlock(ensemble, port, *arguments)
    assert done.returncode == 0, f"oarlock {' '.join(arguments)}: {done.stderr}"
    return done.stdout


def start_rivals(start: Start, holder_addresses: str, standby_addresses: str) -> tuple[Instance, Instance]:
    holder = start("holder", holder_addresses)
    holder.await_work(*LOCKS, *LEADERS, "shedlock")
    standby = start("standby", standby_addresses)
    standby.await_standby()
    return holder, standby


def killed_members(ensemble: Ensemble, start: Start) -> Iterator[str]:
    yield "one of two processes works"
    first_leader = ensemble.leader()
    # The holder knows only the leader, so that the kill is certain to break its connection.
    holder, standby = start_rivals(start, ensemble.members[first_leader].address, ensemble.connect_string)

    yield "leaders step down when their member is killed"
    ensemble.kill(first_leader)
    ensemble.start(first_leader)
    for event in ("SUSPENDED", "stop latch", "stop initiator", "RECONNECTED"):
        holder.await_event(event)

    yield "the latch leads again, and Spring chooses the other process"
    holder.await_work("latch")
    standby.await_work("initiator")
    standby.assert_never("start", "latch")

    yield "locks outlast the cluster's leader"
    standby.await_skips()
    standby.assert_never("start", *LOCKS, "shedlock")
    holder.assert_never("stop", *LOCKS)

    yield "released locks pass on with a higher token"
    holder.send("finish")
    standby.await_work(*LOCKS)
    assert standby.token() > holder.token()
    for tool in LOCKS:
        holder.await_event(f"released {tool}")


def killed_holder(ensemble: Ensemble, start: Start) -> Iterator[str]:
    yield "a standby replaces a killed process"
    holder, standby = start_rivals(start, ensemble.connect_string, ensemble.connect_string)
    holder.process.kill()
    standby.await_work(*LOCKS, *LEADERS)
    assert standby.token() > holder.token()

    yield "ShedLock waits for lockAtMostFor after a crash"
    standby.send("advance-minutes 5")
    standby.await_skips()
    standby.assert_never("start", "shedlock")
    standby.send("advance-minutes 10")
    standby.await_work("shedlock")


def paused_holder(ensemble: Ensemble, start: Start) -> Iterator[str]:
    yield "ShedLock's runs overlap if a clock is ahead"
    holder, standby = start_rivals(start, ensemble.connect_string, ensemble.connect_string)
    standby.send("advance-minutes 10")
    standby.await_work("shedlock")
    assert holder.works("shedlock")

    yield "a paused holder works on beside the next one, with a lower token"
    holder.process.send_signal(signal.SIGSTOP)
    standby.await_work(*LOCKS, *LEADERS)
    holder.process.send_signal(signal.SIGCONT)
    for event in ("SUSPENDED", "LOST", "RECONNECTED", "stop latch", "stop initiator"):
        holder.await_event(event)
    holder.assert_never("stop", *LOCKS)
    assert standby.token() > holder.token()


def native_locks(ensemble: Ensemble, start: Start) -> Iterator[str]:
    yield "oarlock lock neither lists the locks nor waits for them"
    port = ensemble.members[1].other_port
    holder = start("holder", ensemble.connect_string)
    holder.await_work(*LOCKS, *LEADERS, "shedlock")
    assert ensemble.programs
    list_locks = [str(ensemble.programs / "oarlock"), "--endpoints", loopback_url(port), "lock", "ls"]
    listed = succeeds(ensemble, port, "lock", "native", "--", *list_locks)
    assert "native" in listed and not re.search("report|orders|billing|cleanup|mail", listed), listed
    succeeds(ensemble, port, "lock", "--try", "/locks/report", "--", "true")

    yield "a guard refuses the czxid"
    refused = oarlock(ensemble, port, "put", "/report", "late", "--guard", f"lock:/locks/report={holder.token()}")
    assert refused.returncode == 5 and "no longer current" in refused.stderr, refused


def failover(ensemble: Ensemble, start: Start) -> Iterator[str]:
    yield "a failover ends the sessions, and grants no lock during its pause"
    assert ensemble.programs
    lost = ensemble.members[1]
    port, peer_port, zookeeper_port = free_ports(3)
    wait_until(lambda: "the highest" in oarlock(ensemble, lost.other_port, "upgrade").stdout, "the release level", TIMEOUT)
    invite = ["member", "invite", "b1", "--site", "b", "--peer-urls", loopback_url(peer_port)]
    invitation = succeeds(ensemble, lost.other_port, *invite)
    with Processes(logs=CACHE / "logs", environment={"OARLOCK_JOIN_TOKEN": invitation.strip()}) as processes:
        follower = Member(processes, ensemble.programs, "b1", ensemble.folder / "b1", port, peer_port)
        follower.flags = {"initial-cluster": None, "zookeeper-listen": f"{HOST}:{zookeeper_port}"}
        follower.start()
        wait_until(follower.is_ready, "site b", TIMEOUT)
        holder, standby = start_rivals(start, lost.address, f"{HOST}:{zookeeper_port}")
        succeeds(ensemble, port, "put", "/replicated", "yes", "--covered")

        ensemble.kill(lost.number)
        ordered = time.monotonic()
        succeeds(ensemble, port, "site", "failover", "b", "--pause", f"{FAILOVER_PAUSE}s")
        standby.await_event("LOST")
        wait_until(lambda: any(map(standby.works, LOCKS + LEADERS)), "the first grant at site b", TIMEOUT)
        waited = time.monotonic() - ordered
        assert waited >= FAILOVER_PAUSE, f"the standby began after {waited:.1f} s"
        # The locks are left out: whether their calls outlast the pause depends on Curator's random backoff.
        standby.await_work(*LEADERS)
        assert not any(map(holder.works, LEADERS))


def run(scenario: Scenario, kind: str, programs: Path | None, size: int) -> Iterator[suites.Result]:
    with Ensemble(kind, programs, size) as ensemble, contextlib.ExitStack() as instances:

        def start(name: str, addresses: str) -> Instance:
            log = CACHE / "logs" / f"{kind}-{scenario.__name__}-{name}.log"
            return instances.enter_context(contextlib.closing(Instance(log, addresses)))

        checks = scenario(ensemble, start)
        name: str | None = next(checks)
        while name:
            try:
                following = next(checks, None)
            except AssertionError as error:
                yield suites.Result(name, " ".join(repr(error).split()))
                return
            yield suites.Result(name, None)
            name = following


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kind", choices=KINDS)
    parser.add_argument("programs", type=Path, nargs="?", metavar="BIN", help="the folder of oarlockd and oarlock")
    arguments = parser.parse_args()
    exit_on_signals()
    prepare()
    sizes: dict[Scenario, int] = {killed_members: 3, killed_holder: 3, paused_holder: 3}
    if arguments.kind == "oarlock":
        sizes |= {native_locks: 1, failover: 1}
    runs = (run(scenario, arguments.kind, arguments.programs, size) for scenario, size in sizes.items())
    suites.report(itertools.chain.from_iterable(runs))


if __name__ == "__main__":
    main()
