"""Writes the page of bench/clients from the reports of its runs."""

from dataclasses import dataclass

from .baselines import BARE, EMPTY
from .client_libraries import GO, RUST
from .figures import Figures
from .markdown import NAMES, header, number, spread, table, write_page

SERVER_NAMES = {**NAMES, EMPTY: "empty server"}
RATES = (1000,)
OPERATIONS = {"put": "put", "get": "get, linearizable"}
CLIENTS = (1, 64, 256)
CONNECTIONS = 8
# Seconds of full load before the measured time.
WARM_UP = 0.3
SERVER_CPU, SWITCHES = "server_cpu_us_per_operation", "server_switches_per_operation"


@dataclass(frozen=True)
class LibraryCell:
    """Full load of one kind, sent with one client library."""

    operation: str
    clients: int
    library: str

    @property
    def name(self):
        return f"{self.operation}/{self.clients}/{self.library}"


def cells(libraries=(RUST, GO)):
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
        " The empty server is one process that answers at once and stores nothing. The bare processes are three that"
        " only pass a put on and sync it; all their clients use the first."
    )
    parts = ["# Ordinary load and client libraries", header(about, how), *ordinary_load(figures), *libraries(figures)]
    failures = [f"* {cell} on {SERVER_NAMES[server]}: {failure}"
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
            rows.append([number(rate), SERVER_NAMES[server], *shown])
    parts = ["## Ordinary load", table(head, rows, right=(0, *range(2, 7)))]
    rows = [
        [SERVER_NAMES[server], spread(figures.get("idle", server, SERVER_CPU), 0.001),
         spread(figures.get("idle", server, SWITCHES))]
        for server in figures.servers("idle")
    ]
    return [*parts, table(["idle server", "processor ms per second", "context switches per second"], rows, (1, 2))]


def libraries(figures):
    measured = [cell for cell in cells() if figures.servers(cell.name)]
    head = ["what", "clients", "library", "server", "per second", "p99 ms", "processor µs: servers", "client"]
    columns = [("per_second", 1), ("latency_us.p99", 0.001), (SERVER_CPU, 1), ("client_cpu_us_per_operation", 1)]
    rows = [
        [*title(cell), SERVER_NAMES[server], *(spread(figures.get(cell.name, server, name), scale) for name, scale in columns)]
        for cell in measured
        for server in figures.servers(cell.name)
    ]
    parts = [
        "## Client libraries",
        f"The clients share {CONNECTIONS} connections to the three members. Each client sends its next request when the"
        f" last one was answered. `{RUST}` is the Rust crate, and `{GO}` is"
        " etcd's library for Go.",
        table(head, rows, right=(1, *range(4, 8))),
    ]
    head = ["what", "clients", "library", "times etcd's throughput", "% of etcd's processor time",
            "% of the empty server's throughput", "% of the bare processes' throughput"]
    rows = [
        [*title(cell), share(figures, cell, "etcd", "per_second"), share(figures, cell, "etcd", SERVER_CPU, 100),
         share(figures, cell, EMPTY, "per_second", 100), share(figures, cell, BARE, "per_second", 100)]
        for cell in measured
    ]
    return [*parts, "## Oarlock beside the others", table(head, rows, right=(1, *range(3, 7)))]


def share(figures: Figures, cell: LibraryCell, other: str, name: str, scale: float = 1) -> str:
    """Returns Oarlock's figure as a multiple of another server's; a dash if one of them was not measured."""
    own, theirs = (figures.get(cell.name, server, name) for server in ("oarlock", other))
    return number(scale * own.value / theirs.value) if own and theirs and theirs.value else "–"


def title(cell):
    return [OPERATIONS[cell.operation], cell.clients, f"`{cell.library}`"]
