"""Runs the Python block that begins in a given line of a page: run_block.py PAGE LINE FILE_WITH_THE_BLOCK"""

import signal
import sys
from pathlib import Path

import oarlock


def main() -> None:
    page, line, file = sys.argv[1:]
    # With these empty lines, a traceback shows the lines of the page.
    source = "\n" * (int(line) - 1) + Path(file).read_text()
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(0))
    with oarlock.Client() as client:
        names = {"__name__": "__main__", "oarlock": oarlock, "client": client}
        exec(compile(source, page, "exec"), names)  # noqa: S102


main()
