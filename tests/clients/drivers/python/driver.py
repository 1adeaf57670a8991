"""The drivers for the Python client: `driver.py blocking`, `asyncio` or `gevent`. tests/clients/README.md has the protocol."""

import importlib
import logging
import os
import sys

# The library is imported before gevent patches anything, as with gunicorn's `--preload`.
import oarlock  # noqa: F401


def main() -> None:
    mode = sys.argv[1]
    if mode == "gevent":
        importlib.import_module("gevent.monkey").patch_all()
    logging.basicConfig(level=logging.DEBUG, format="%(relativeCreated)d %(levelname)s %(message)s")
    if mode == "asyncio":
        from python_driver import tasks

        tasks.serve()
    else:
        from python_driver import threads

        {"blocking": threads.serve_threads, "gevent": threads.serve_greenlets}[mode]()
    os._exit(0)


if __name__ == "__main__":
    main()
