"""Writes the page of bench/scale from the reports of its runs."""

from . import curves, deeds
from .compare_report import emptied, plot
from .figures import CPU, P50, P99, RATE, RESIDENT, Figures, lookup
from .markdown import NAMES, header, number, table


def write(record, docs, bench):
    """Writes scale.md and its charts below `docs`; returns the page's path."""
    figures, about = Figures(record.runs()), record.about()
    directory = emptied(docs / "scale")
    parts = [section(curve, figures, directory, bench) for curve in curves.ALL]
    page = docs / "scale.md"
    page.write_text(text(figures, about, parts))
    return page


def text(figures, about, parts):
    how = (
        f"Each point was measured once, for {about['settings']['seconds']} s, one server after the other, by `oarlock"
        " bench`; values of 256 bytes and 64 clients where nothing else is said. CPU and memory are sums over all servers."
    )
    tables = [growth_part(figures), deeds_part(figures)]
    return "\n\n".join(part for part in ["# How cost grows", header(about, how), *tables, *parts] if part) + "\n"


def points(curve, figures, server):
    """Returns the reports that have this figure, by the value of the parameter."""
    found = []
    for (cell, measured), reports in figures.reports.items():
        if measured == server and cell.startswith(f"{curve.name}/") and "failed" not in reports[-1]:
            found.append((int(cell.split("/")[1]), reports[-1]))
    return sorted(found, key=lambda point: point[0])


def growth_part(figures):
    """Compares the ends of each curve: the ratio of the costs, and the additional cost per unit of the parameter."""
    rows = []
    for curve in curves.ALL:
        for server in NAMES:
            known = [(size, report) for size, report in points(curve, figures, server) if lookup(report, CPU)]
            if len(known) < 2:
                continue
            (least, first), (most, last) = known[0], known[-1]
            dearer = lookup(last, CPU) / lookup(first, CPU)
            row = [curve.title, NAMES[server], f"{least:,} to {most:,}", number(lookup(first, CPU))]
            row += [number(lookup(last, CPU)), number(dearer), *memory_growth(curve, least, first, most, last)]
            rows.append(row)
    if not rows:
        return ""
    head = ["work", "server", "of", "CPU µs at first", "at last", "times", "memory for one more"]
    words = (
        "How much dearer one operation (a put, a get, a delivery, a keep-alive) is at the largest size than at the"
        " smallest. *Times* 1 means as dear as before, and less than 1 cheaper, since many at once share work. For"
        " large values, compare it with how much the size grew."
    )
    return "\n\n".join(["## Growth", words, table(head, rows, right=(3, 4, 5, 6))])


def deeds_part(figures):
    """Returns the duration of each single operation, and the latency of small puts at the same time."""
    rows = []
    for deed in deeds.ALL:
        for server in NAMES:
            rows += [deed_row(deed, size, server, report) for size, report in points(deed, figures, server)]
    if not rows:
        return ""
    head = ["to", "server", "so many", "takes ms", "slowest put ms", "puts failed or never sent"]
    words = (
        f"It happens once, while {deeds.RATE} puts are due in each second. How long does it take, and how long does the"
        " slowest put wait?"
    )
    return "\n\n".join(["## Much at once", words, table(head, rows, right=(2, 3, 4, 5))])


def deed_row(deed, size, server, report):
    slowest = lookup(report, "latency_us.max")
    lost = lookup(report, "errors") + (lookup(report, "unsent") or 0)
    figures = [number(lookup(report, "took_ms")), number(slowest / 1000) if slowest is not None else "–", number(lost)]
    return [deed.title, NAMES[server], f"{size:,}", *figures]


def memory_growth(curve, least, first, most, last):
    if RESIDENT not in curve.pictures:
        return ["–"]
    grown = (lookup(last, RESIDENT) - lookup(first, RESIDENT)) * 2**20 / (most - least)
    return [f"{number(max(grown, 0))} B on all servers"]


def section(curve, figures, directory, bench):
    found = {server: points(curve, figures, server) for server in NAMES}
    rows = [row(size, server, report) for server, known in found.items() for size, report in known]
    if not rows:
        return ""
    if curve is curves.RESTART:
        rows = [restart_row(size, server, report) for server, known in found.items() for size, report in known]
        body = table([curve.unit, "server", "seconds", "MiB on all disks"], rows, right=(0, 2, 3))
    else:
        head = [curve.unit, "server", "/s", "p50 µs", "p99 µs", "server CPU µs", "resident MiB", "errors"]
        body = table(head, rows, right=(0, 2, 3, 4, 5, 6, 7))
    lines = {server: [report for _, report in known] for server, known in found.items()}
    pictures = []
    for figure in curve.pictures:
        name = f"{curve.name}-{figure.split('.')[-1].replace('_', '-')}"
        if plot(bench, lines, f"{figure}-over-{curve.option}", directory / f"{name}.svg", over=(curve.option, figure)):
            pictures.append(f"![{curve.title}: {figure}](scale/{name}.svg)")
    return "\n\n".join([f"## {curve.title}", body, *pictures])


def row(size, server, report):
    values = [lookup(report, name) for name in (RATE, P50, P99, CPU, RESIDENT, "errors")]
    return [f"{size:,}", NAMES[server], *(number(value) if value is not None else "–" for value in values)]


def restart_row(size, server, report):
    return [f"{size:,}", NAMES[server], number(report["seconds"]), number(lookup(report, "stored_mib"))]
