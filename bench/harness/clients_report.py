"""Writes the page of bench/clients from the reports of its runs."""

from dataclasses import dataclass

from .client_libraries import GO, LEAN, RUST
from .figures import Figures
from .markdown import NAMES, header, number, spread, table, write_page

RATES = (100, 1000, 5000)
OPERATIONS = {"put": "put", "get": "get, linearizable"}
CLIENTS = (64, 256)
CONNECTIONS = 8
# Seconds of full load before the measured time.
WARM_UP = 0.3
SERVER_CPU, SWITCHES = "server_cpu_us_per_operation", "server_switches_per_operation"
# The goals: processor time of a put at this rate, and throughput and processor time compared with etcd's.
GOAL_RATE, GOAL_US = 1000, 200
GOAL_THROUGHPUT, GOAL_CPU = 3, 0.25


@dataclass(frozen=True)
class LibraryCell:
    """Full load of one kind, sent with one client library."""

    operation: str
    clients: int
    library: str

    @property
    def name(self):
        return f"{self.operation}/{self.clients}/{self.library}"


def cells(libraries=(LEAN, RUST, GO)):
    return [LibraryCell(what, count, library) for what in OPERATIONS for count in CLIENTS for library in libraries]


def write(record, docs):
    """Writes clients.md below `docs`; returns the page's path."""
    return write_page(docs / "clients.md", text(Figures(record.runs()), record.about()))


def text(figures, about):
    settings = about["settings"]
    how = (
        f"The servers were measured in turn, in {settings['rounds']} rounds of {settings['seconds']} s, through etcd's"
        " API, with 10,000 keys and values of 256 bytes. A figure is the median of its rounds, with the least and the"
        " greatest behind it. Processor time and context switches are those of all three members."
    )
    parts = ["# Ordinary load and client libraries", header(about, how), *ordinary_load(figures), *libraries(figures)]
    failures = [f"* {cell} on {NAMES[server]}: {failure}"
                for cell, server in figures.reports for failure in figures.failures(cell, server)]
    if failures:
        parts += ["## Runs that failed", "\n".join(failures)]
    return "\n\n".join(parts) + "\n"


def ordinary_load(figures):
    head = ["puts due per second", "server", "answered per second", "processor µs per put", "context switches per put",
            "p50 ms", "p99 ms"]
    columns = [("per_second", 1), (SERVER_CPU, 1), (SWITCHES, 1), ("latency_us.p50", 0.001), ("latency_us.p99", 0.001)]
    rows = []
    for rate in RATES:
        for server in figures.servers(f"rate/{rate}"):
            shown = [spread(figures.get(f"rate/{rate}", server, name), scale) for name, scale in columns]
            rows.append([number(rate), NAMES[server], *shown])
    parts = ["## Ordinary load", table(head, rows, right=(0, *range(2, 7)))]
    if cost := figures.get(f"rate/{GOAL_RATE}", "oarlock", SERVER_CPU):
        parts.append(f"The goal of {GOAL_US} µs at {GOAL_RATE:,} puts per second is {verdict(cost.value <= GOAL_US)}.")
    rows = [
        [NAMES[server], spread(figures.get("idle", server, SERVER_CPU), 0.001),
         spread(figures.get("idle", server, SWITCHES))]
        for server in figures.servers("idle")
    ]
    return [*parts, table(["idle server", "processor ms per second", "context switches per second"], rows, (1, 2))]


def libraries(figures):
    measured = [cell for cell in cells() if figures.servers(cell.name)]
    head = ["what", "clients", "library", "server", "per second", "p99 ms", "processor µs: servers", "client"]
    columns = [("per_second", 1), ("latency_us.p99", 0.001), (SERVER_CPU, 1), ("client_cpu_us_per_operation", 1)]
    rows = [
        [*title(cell), NAMES[server], *(spread(figures.get(cell.name, server, name), scale) for name, scale in columns)]
        for cell in measured
        for server in figures.servers(cell.name)
    ]
    parts = [
        "## Client libraries",
        f"The clients share {CONNECTIONS} connections to the three members. Each client sends its next request when the"
        f" last one was answered. `{LEAN}` has a lean client of its own, `{RUST}` is the Rust crate, and `{GO}` is"
        " etcd's library for Go.",
        table(head, rows, right=(1, *range(4, 8))),
    ]
    if compared := [row for cell in measured if (row := comparison(figures, cell))]:
        head = ["what", "clients", "library", "times etcd's throughput", "goal", "% of etcd's processor time", "goal"]
        goals = f"The goals are {GOAL_THROUGHPUT} times etcd's throughput, for {GOAL_CPU:.0%} of its processor time."
        parts += ["## Compared with etcd", goals, table(head, compared, right=(1, 3, 5))]
    return parts


def comparison(figures, cell):
    """Returns Oarlock's figures as multiples of etcd's; None if one of them was not measured."""
    servers = ("oarlock", "etcd")
    found = [figures.get(cell.name, server, name) for name in ("per_second", SERVER_CPU) for server in servers]
    if not all(figure and figure.value for figure in found):
        return None
    throughput, cpu = found[0].value / found[1].value, found[2].value / found[3].value
    return [*title(cell), number(throughput), verdict(throughput >= GOAL_THROUGHPUT), number(100 * cpu),
            verdict(cpu <= GOAL_CPU)]


def title(cell):
    return [OPERATIONS[cell.operation], cell.clients, f"`{cell.library}`"]


def verdict(is_met):
    return "met" if is_met else "missed"
