"""Writes the page of bench/compare from the reports of its runs."""

import json
import shutil
import tempfile
from pathlib import Path

from . import cells, ratios
from .figures import CPU, LESS_IS_BETTER, P50, P99, PEAK, RATE, RESIDENT, SILENCE, UNITS, Figures
from .markdown import NAMES, header, number, spread, table
from .matrix import OTHER_BUILD, OTHER_RUNTIME

CLIENT = "client_cpu_us_per_operation"


def emptied(directory):
    """Returns the directory for the charts, after removing those of an earlier run."""
    directory.mkdir(parents=True, exist_ok=True)
    for old in directory.glob("*.svg"):
        old.unlink()
    return directory


def write(record, docs, bench):
    """Writes compare.md and its charts below `docs`; returns the page's path."""
    figures, about = Figures(record.runs()), record.about()
    pictures = docs / "compare"
    drawn = draw(figures, pictures, bench)
    page = docs / "compare.md"
    page.write_text(text(figures, about, drawn))
    return page


def text(figures, about, drawn):
    settings = about["settings"]
    how = (
        f"Each cell was measured in {settings['rounds']} rounds of {settings['seconds']} s after a warm-up of"
        f" {settings['warm_up']} s, the servers in turn (A B B A), by the same program, `oarlock bench`. A figure is"
        " the median of its rounds, with the least and the greatest behind it. Three nodes on loopback, values of 256"
        " bytes, 10,000 keys where nothing else is said. Ratios count, absolute figures do not."
    )
    left_out = [NAMES[server] for server in settings["asked"] if server not in about["versions"]]
    is_alone = settings["asked"] == ["oarlock"]
    title = "Oarlock by itself" if is_alone else "Oarlock, etcd and ZooKeeper in one run"
    parts = [f"# {title}", header(about, how)]
    if left_out:
        parts.append(f"**Left out, as it could not be found, installed or started: {' and '.join(left_out)}.**")
    parts += matrix_parts(figures)
    parts += [kills_part(figures), memory_part(figures, settings)]
    parts += ["" if is_alone else wins_part(figures), pictures_part(drawn)]
    if "other_runtime" in settings:
        parts.append(ratios.runtime_advice(figures, settings["other_runtime"]))
    return "\n\n".join(part for part in parts if part) + "\n"


def matrix_parts(figures):
    found = {server: ratios.of_server(figures, server) for server in ("oarlock", OTHER_RUNTIME, OTHER_BUILD)}
    yield "\n".join(f"* **{NAMES[server]}**: {ratios.summary(each)}." for server, each in found.items() if each)

    times = ["p50 µs", "p99 µs", "server CPU µs", "client CPU µs"]
    head = ["work", "server", "/s", *times, "errors", "times the peer's"]
    for group in cells.GROUPS:
        if rows := [row for cell in group.cells for row in cell_rows(figures, cell, group.peer)]:
            yield f"## {group.title}\n\n{table(head, rows, right=range(2, len(head)))}"


def cell_rows(figures, cell, peer):
    """Returns a row for each server that was measured, and one for each failed round."""
    peer_rate = figures.get(cell.name, peer, RATE)
    for server in figures.servers(cell.name):
        for failure in figures.failures(cell.name, server):
            yield [cell.title, NAMES[server], f"failed: {failure}", *["–"] * 6]
        if rate := figures.get(cell.name, server, RATE):
            found = [figures.get(cell.name, server, name) for name in (P50, P99, CPU, CLIENT)]
            columns = [number(figure.value) if figure else "–" for figure in found]
            errors = number(figures.total(cell.name, server, "errors"))
            times = number(rate.value / peer_rate.value) if server != peer and peer_rate and peer_rate.value else "–"
            yield [cell.title, NAMES[server], spread(rate), *columns, errors, times]


def kills_part(figures):
    rows = []
    for server in figures.servers("kill-leader"):
        if silence := figures.get("kill-leader", server, SILENCE):
            errors = number(figures.total("kill-leader", server, "errors"))
            rows.append([NAMES[server], *map(number, (silence.value, silence.least, silence.greatest)), errors])
    if not rows:
        return ""
    kills = max(len(figures.reports["kill-leader", server]) for server in figures.servers("kill-leader"))
    return "\n\n".join(
        [
            "## Time without writes after kill -9 of the leader",
            f"Puts are due at 100/s all the time, of more clients than can all wait at once. The leader gets SIGKILL,"
            f" {kills} times on each server, in turn. It is the longest time in which no client of any member had a"
            " successful answer.",
            table(["server", "median ms", "least", "greatest", "failed puts in all"], rows, right=(1, 2, 3, 4)),
        ]
    )


def memory_part(figures, settings):
    rows = []
    for server in figures.servers("same-load"):
        found = [figures.get("same-load", server, name) for name in (RESIDENT, PEAK, CPU, P99, "operations")]
        lost = figures.total("same-load", server, "errors") + figures.total("same-load", server, "unsent")
        rows.append([NAMES[server], *(number(figure.value) if figure else "–" for figure in found), number(lost)])
    if not rows:
        return ""
    head = ["server", "resident MiB", "peak MiB", "server CPU µs for a put", "p99 µs", "puts", "failed or never sent"]
    return "\n\n".join(
        [
            "## The same load",
            f"Fresh clusters, one after the other: 10,000 keys are made, then {settings['load_rate']:,} puts are due in"
            f" each of {number(settings['load_seconds'])} s. Memory is that of all three servers at the end.",
            table(head, rows, right=tuple(range(1, 7))),
        ]
    )


def wins_part(figures):
    names = ((RATE, "throughput"), (P50, "p50"), (P99, "p99"), (CPU, "server CPU for each"))
    rows = [row for cell in cells.ALL for row in wins(figures, cell.name, (cell.name,), names)]
    rows += wins(figures, "kill-leader", ("kill -9 of the leader",), ((SILENCE, "time without writes"),))
    rows += wins(figures, "same-load", ("the same load",), ((RESIDENT, "resident memory"), (PEAK, "peak memory")))
    title = "## Where a peer wins"
    if not rows:
        return f"{title}\n\nIn no cell that was measured."
    head = ["cell", "peer", "what", "peer", "Oarlock", "peer better by"]
    words = "Every cell in which a peer's median is better than Oarlock's."
    return "\n\n".join([title, words, table(head, rows, right=(3, 4, 5))])


def wins(figures, cell, words, names):
    """Returns a row for each figure of a cell in which a peer is better."""
    for peer in figures.servers(cell):
        for name, word in names if peer in ("etcd", "zookeeper") else ():
            own, other = figures.get(cell, "oarlock", name), figures.get(cell, peer, name)
            if not own or not other or not own.value or not other.value:
                continue
            ratio = own.value / other.value if name in LESS_IS_BETTER else other.value / own.value
            if ratio > 1:
                unit = UNITS[name]
                both = [f"{spread(figure)} {unit}" for figure in (other, own)]
                yield [*words, NAMES[peer], word, *both, f"{number(ratio)} times"]


def draw(figures, directory, bench):
    """Draws the charts, and returns their titles by name."""
    drawn = {}
    emptied(directory)
    if found := ratios.of_server(figures, "oarlock"):
        (directory / "matrix.svg").write_text(ratios.chart(found))
        drawn["matrix"] = "All cells"
    servers = figures.servers("kill-leader")
    middle = {server: figures.median_report("kill-leader", server, SILENCE) for server in servers}
    killed = {server: [report] for server, report in middle.items() if report}
    if plot(bench, killed, "throughput-over-time", directory / "kill-leader.svg"):
        drawn["kill-leader"] = "Puts each second while the leader is killed"
    return drawn


def plot(bench, lines, picture, path, over=()):
    lines = {server: reports for server, reports in lines.items() if reports}
    if not lines:
        return False
    with tempfile.TemporaryDirectory() as scratch:
        files = []
        for server, reports in lines.items():
            file = Path(scratch) / NAMES[server]
            file.write_text("".join(json.dumps(report) + "\n" for report in reports))
            files.append(file)
        bench.plot(files, scratch, over)
        shutil.move(Path(scratch) / f"{picture}.svg", path)
    return True


def pictures_part(drawn):
    if not drawn:
        return ""
    return "\n\n".join(["## Pictures", *(f"![{title}](compare/{name}.svg)" for name, title in drawn.items())])
