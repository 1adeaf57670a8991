"""Sends load with the client libraries that applications use, and measures the processor time that it takes."""

import contextlib
import ctypes
import json
import os
import select
import shutil
import subprocess
import time
from collections import Counter
from pathlib import Path

from .runs import PATIENCE, Running, say
from .servers import ROOT, Trouble

RUST, GO = "etcd-client", "clientv3"


def find_programs(binaries, directory):
    """Returns the programs that send the load, by library. The one in Go is built into `directory`. A library whose
    program is missing is left out."""
    programs = {}
    if (rust := binaries / "load-etcd-client").is_file():
        programs[RUST] = rust
    else:
        say(f"{RUST} is left out: there is no {rust.name} in {binaries}; `make clients` builds it")
    go = directory / "load-clientv3"
    build = ["go", "build", "-buildvcs=false", "-o", go, "./load"]
    environment = {**os.environ, "GOTOOLCHAIN": "local"}
    if shutil.which("go") and subprocess.run(build, cwd=ROOT / "tests/conformance/go", env=environment).returncode == 0:
        programs[GO] = go
    else:
        say(f"{GO} is left out: Go is missing, or could not build tests/conformance/go/load")
    return programs


def cpu_seconds(pids):
    """Returns the processor time that the processes have used. /proc has it only in steps of 10 ms."""
    seconds = 0
    for pid in pids:
        clock = ctypes.c_int()
        if ctypes.CDLL(None).clock_getcpuclockid(int(pid), ctypes.byref(clock)) != 0:
            raise Trouble(f"process {pid} has ended")
        seconds += time.clock_gettime(clock.value)
    return seconds


def context_switches(pids):
    """Returns how often the threads of the processes have left a processor, by thread."""
    counts = Counter()
    for pid in pids:
        for status in Path(f"/proc/{pid}/task").glob("*/status"):
            # A thread may end at any time.
            with contextlib.suppress(OSError):
                lines = status.read_text().splitlines()
                counts[status] = sum(int(line.split()[1]) for line in lines if "ctxt_switches" in line)
    return counts


class ServerUsage:
    """Measures processor time and context switches of a cluster, from now on."""

    def __init__(self, pids):
        self.pids = pids
        self.switches, self.seconds = context_switches(pids), cpu_seconds(pids)

    def per_operation(self, operations):
        """Returns the usage so far, as figures of a report."""
        return {
            "server_cpu_us_per_operation": (cpu_seconds(self.pids) - self.seconds) * 1e6 / operations,
            "server_switches_per_operation": sum((context_switches(self.pids) - self.switches).values()) / operations,
        }


def run(program, cluster, arguments):
    """Runs a program of `find_programs`. Returns a report like that of `oarlock bench`, or {"failed": text}."""
    servers = cluster.pids().split(",")
    with Running([program, cluster.endpoints(), *map(str, arguments)]) as process:
        # The program prints an empty line when the measured time begins, and its report when that time ends.
        if next_line(process):
            usage, client_seconds = ServerUsage(servers), cpu_seconds([process.pid])
            if line := next_line(process):
                report = json.loads(line)
                if not (operations := report["operations"]):
                    return {"failed": "no request was answered in the measured time"}
                client_us = (cpu_seconds([process.pid]) - client_seconds) * 1e6 / operations
                return {**report, **usage.per_operation(operations), "client_cpu_us_per_operation": client_us}
        process.kill()
        return {"failed": (process.stderr.read().strip().splitlines() or [f"no report within {PATIENCE} s"])[-1]}


def next_line(process):
    """Returns the next line that the process prints; an empty string if it has ended or hangs."""
    return process.stdout.readline() if select.select([process.stdout], [], [], PATIENCE)[0] else ""
