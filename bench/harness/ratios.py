"""Oarlock's figures in the cells of bench/compare, divided by the peer's, and their chart."""

# The module of the figures has no annotations.
# mypy: allow-untyped-calls

import math
from dataclasses import dataclass
from statistics import geometric_mean
from xml.sax.saxutils import escape

from .cells import ALL, GROUPS, Cell, CellGroup
from .figures import CPU, P99, RATE, Figures
from .matrix import OTHER_RUNTIME

# Factor within which two means may differ by chance.
NOISE = 1.05

# The chart's layout, in pixels.
ROW_HEIGHT = 20
BARS_LEFT = 270
BARS_WIDTH = 300
COLUMNS = {"per second": 680, "peer": 750, "p99": 800, "CPU": 850}
WIDTH = 865


@dataclass(frozen=True)
class CellRatios:
    """Medians of one variant of Oarlock, each divided by the peer's."""

    group: CellGroup
    cell: Cell
    rate: float
    p99: float
    cpu: float
    peer_per_second: float


def of_server(figures: Figures, server: str) -> list[CellRatios]:
    """Returns the cells that have all figures of this server and of the peer."""
    found = []
    for group in GROUPS:
        for cell in group.cells:
            own = [figures.get(cell.name, server, name) for name in (RATE, P99, CPU)]
            peer = [figures.get(cell.name, group.peer, name) for name in (RATE, P99, CPU)]
            if all(figure and figure.value for figure in own + peer):
                rate, p99, cpu = (one.value / other.value for one, other in zip(own, peer))
                found.append(CellRatios(group, cell, rate, p99, cpu, peer[0].value))
    return found


def summary(ratios: list[CellRatios]) -> str:
    worst = min(ratios, key=lambda each: each.rate)
    mean = geometric_mean(each.rate for each in ratios)
    return (
        f"{mean:.2f} times the peer's rate (geometric mean of {len(ratios)} cells);"
        f" {worst.rate:.2f} in the worst cell, `{worst.cell.name}`"
    )


def runtime_advice(figures: Figures, other_runtime: str) -> str:
    """Returns a section that says which arrangement of threads was faster; nothing if only one was measured."""
    gains = []
    for cell in ALL:
        default = figures.get(cell.name, "oarlock", RATE)
        other = figures.get(cell.name, OTHER_RUNTIME, RATE)
        if default and other and default.value and other.value:
            gains.append(other.value / default.value)
    if not gains:
        return ""

    mean = geometric_mean(gains)
    if mean > NOISE:
        advice = f"So `--runtime {other_runtime}` is faster on this machine."
    elif mean < 1 / NOISE:
        advice = "So the default is faster on this machine."
    else:
        advice = "So both are about equally fast on this machine."
    return (
        f"## Which arrangement of threads\n\n`--runtime {other_runtime}` reached {mean:.2f} times the rate of the default"
        f" (geometric mean of {len(gains)} cells). {advice} Three members and their clients shared its cores."
    )


def chart(ratios: list[CellRatios]) -> str:
    """Returns an SVG with a bar for each cell. The scale is logarithmic, and bars begin at the peer's rate."""
    lowest = min(-1, *(math.floor(math.log2(each.rate)) for each in ratios))
    highest = max(2, *(math.ceil(math.log2(each.rate)) for each in ratios))

    def position(ratio: float) -> int:
        return BARS_LEFT + round(BARS_WIDTH * (math.log2(ratio) - lowest) / (highest - lowest))

    shapes = [label(10, 1, "Oarlock's rate, p99 and CPU time, divided by the peer's", 'font-weight="bold"')]
    shapes += [label(right, 2, name, 'text-anchor="end"') for name, right in COLUMNS.items()]
    row = 2
    for group in dict.fromkeys(each.group for each in ratios):
        row += 1
        shapes.append(label(10, row, group.title, 'font-weight="bold"'))
        for each in (each for each in ratios if each.group == group):
            row += 1
            shapes += cell_shapes(each, row, position(1), position(each.rate))

    height = (row + 1) * ROW_HEIGHT
    grid = []
    for ratio in (2.0**power for power in range(lowest, highest + 1)):
        grid.append(label(position(ratio), 2, f"{ratio:g}", 'text-anchor="middle"'))
        grid.append(f'<path d="M{position(ratio)} {2 * ROW_HEIGHT + 6}V{height - 12}" stroke="#ddd"/>')
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="12">'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *grid, *shapes, "</svg>\n"])


def cell_shapes(ratios: CellRatios, row: int, peer_x: int, own_x: int) -> list[str]:
    left, right = sorted((peer_x, own_x))
    color = "#2a6f97" if ratios.rate >= 1 else "#c1440e"
    rates = [ratios.rate * ratios.peer_per_second, ratios.peer_per_second]
    columns = [*(f"{float(f'{rate:.3g}'):,.7g}" for rate in rates), f"{ratios.p99:.2f}", f"{ratios.cpu:.2f}"]
    return [
        label(20, row, ratios.cell.title),
        f'<rect x="{left}" y="{row * ROW_HEIGHT - 11}" width="{right - left}" height="13" fill="{color}"/>',
        label(right + 5, row, f"{ratios.rate:.2f}"),
        *(label(x, row, text, 'text-anchor="end"') for x, text in zip(COLUMNS.values(), columns)),
    ]


def label(x: int, row: int, text: str, attributes: str = "") -> str:
    return f'<text x="{x}" y="{row * ROW_HEIGHT}" {attributes}>{escape(text)}</text>'
