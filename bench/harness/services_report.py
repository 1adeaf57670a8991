"""Writes the page of bench/services from the reports of its runs."""

from .atomic_report import cells, verdict
from .figures import Figures
from .goals import P50, P99, RATE
from .markdown import header, in_rounds, number, spread, table, write_page
from .shops import DBOS, WAYS

OWN, ALONE = "parallel", "unreplicated"
# Goal: maximum ratio of p50 to that of a single process, at a rate that leaves this share of the CPU time idle.
IDLE_MIN = 0.25
P50_RATIO_MAX = 1.25


def write(record, docs):
    return write_page(docs / "services.md", text(Figures(record.runs()), record.about()))


def text(figures, about):
    settings = about["settings"]
    parts = [
        "# Services that call others",
        header(about, in_rounds(settings)),
        "64 clients order at a shop. For each order, the shop calls a bank, which takes 5 ms. A replicated shop has"
        " three replicas, in one process with the clients and the bank. Requests of one key run one after another, so a"
        " key for each client lets them run at the same time.",
        peer(settings),
        "## As fast as they can",
        most_table(figures),
        "## At a fixed rate",
        "Times count from when an order was due. A way is left out where it can hardly keep the rate.",
        paced_table(figures),
        "## The goal",
        goal_table(figures, settings["rate"]),
        "## Where a peer is ahead",
        ahead(figures),
    ]
    return "\n\n".join(parts) + "\n"


def peer(settings):
    if DBOS not in settings["ways"]:
        return "**DBOS is left out, as it could not be installed.**"
    return (
        f"{settings['peer']}: an order is a workflow with one step, which calls the same bank. Its clients are threads of"
        " its process, so they save the way over HTTP that the others have."
    )


def most_table(figures):
    alone = figures.get("most", ALONE, RATE)
    rows = []
    for way, title in WAYS.items():
        if failures := figures.failures("most", way):
            rows.append([title, f"failed: {failures[-1]}", "–", "–", "–"])
        elif rate := figures.get("most", way, RATE):
            part = number(rate.value / alone.value) if alone and alone.value else "–"
            rows.append([title, spread(rate), part, *times(figures, "most", way)])
    return table(["way", "orders/s", "part of one process", "p50 ms", "p99 ms"], rows, right=(1, 2, 3, 4))


def times(figures, cell, way):
    return [spread(figures.get(cell, way, name), 1 / 1000) for name in (P50, P99)]


def paced_table(figures):
    rows = []
    for cell in cells(figures, "paced/"):
        for way, title in WAYS.items():
            if failures := figures.failures(cell, way):
                rows.append([cell.split("/")[1], title, f"failed: {failures[-1]}", "–", "–"])
            elif figures.get(cell, way, P50):
                idle = figures.get(cell, way, "idle")
                left = f"{idle.value:.0%}" if idle else "–"
                rows.append([cell.split("/")[1], title, *times(figures, cell, way), left])
    head = ["orders/s", "way", "p50 ms", "p99 ms", "processor time left"]
    return table(head, rows, right=(0, 2, 3, 4))


def goal_table(figures, rate):
    cell = f"paced/{rate}"
    goal = f"p50 at most {P50_RATIO_MAX} times that of one process, while {IDLE_MIN:.0%} of the processor time is left"
    own, alone, idle = figures.get(cell, OWN, P50), figures.get(cell, ALONE, P50), figures.get(cell, OWN, "idle")
    if not own or not alone or not idle:
        row = [goal, "not measured", "–"]
    else:
        ratio = own.value / alone.value
        measured = f"{number(ratio)} times at {rate} orders/s, with {idle.value:.0%} left"
        # The shops themselves use most of the CPU time. With little idle time, a missed goal means less.
        is_harder = ratio > P50_RATIO_MAX and idle.value < IDLE_MIN
        row = [goal, measured, verdict(ratio <= P50_RATIO_MAX) + (", at a higher load" if is_harder else "")]
    return table(["goal", "measured", "reached"], [row])


def ahead(figures):
    """Lists every figure in which DBOS is better than a replicated shop with a key for each client."""
    lines = []
    for cell in ["most", *cells(figures, "paced/")]:
        where = "as fast as they can" if cell == "most" else f"{cell.split('/')[1]} orders/s"
        for name, word in ((RATE, "throughput"), (P50, "p50"), (P99, "p99")):
            own, other = figures.get(cell, OWN, name), figures.get(cell, DBOS, name)
            if not own or not other or (name == RATE and cell != "most"):
                continue
            ratio = other.value / own.value if name == RATE else own.value / other.value
            if ratio > 1:
                lines.append(f"* DBOS, {where}: {word} is {number(ratio)} times better.")
    return "\n".join(lines) or "In no figure that was measured."
