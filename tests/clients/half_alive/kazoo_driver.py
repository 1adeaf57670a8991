"""A driver for kazoo, with the calls of ../README.md that the trial needs, and `contenders` and `revoke`."""

import json
import logging
import queue
import sys
import threading
import time
from typing import Any

from kazoo.client import KazooClient  # type: ignore[import-not-found]

Json = dict[str, Any]

_output = threading.Lock()


def emit(line: Json) -> None:
    with _output:
        print(json.dumps({"at": time.clock_gettime_ns(time.CLOCK_BOOTTIME), **line}), flush=True)


class KazooDriver:
    """Each public method is a call. Locks and watches are kazoo's recipes, which survive a new connection."""

    def __init__(self) -> None:
        self._locks: dict[str, Any] = {}
        self._streams: dict[str, queue.SimpleQueue[Json]] = {}

    def connect(self, request: Json) -> None:
        hosts = [endpoint.removeprefix("http://") for endpoint in request["endpoints"]]
        # In random order, kazoo may try a silent member twice in a row, which takes nearly the whole session timeout.
        self._client = KazooClient(hosts, timeout=request["session_timeout"], randomize_hosts=False)
        self._client.start()

    def lock(self, request: Json) -> Json:
        lock = self._locks[request["as"]] = self._client.Lock(request["name"])
        # The recipe gives up after the first lost connection. The next attempt finds its znode again.
        while not lock.acquire():
            pass

        def report_loss(_data: bytes | None, stat: object) -> bool:
            if stat is None:
                emit({"notice": "lost", "hold": request["as"], "cause": "deleted"})
            return stat is not None

        # The watch's first read must not delay the answer.
        threading.Thread(target=self._client.DataWatch, args=(f"{lock.path}/{lock.node}", report_loss), daemon=True).start()
        return {"token": 0}

    def release(self, request: Json) -> None:
        self._locks[request["hold"]].release()

    def contenders(self, request: Json) -> Json:
        return {"count": len(self._client.get_children(request["name"]))}

    def revoke(self, request: Json) -> None:
        for child in self._client.get_children(request["name"]):
            self._client.delete(f"{request['name']}/{child}")

    def put(self, request: Json) -> Json:
        self._client.ensure_path(request["key"])
        return {"revision": self._client.set(request["key"], request["value"].encode()).mzxid}

    def watch(self, request: Json) -> None:
        stream = self._streams[request["as"]] = queue.SimpleQueue()

        def report_change(data: bytes | None, stat: Any) -> None:
            if data is not None and stat.mzxid > request["after"]:
                request["after"] = stat.mzxid
                stream.put({"revision": stat.mzxid, "events": [[request["prefix"], data.decode()]]})

        self._client.DataWatch(request["prefix"], report_change)

    def next(self, request: Json) -> Json:
        return self._streams[request["stream"]].get()


def answer(driver: KazooDriver, request: Json) -> None:
    try:
        emit({"id": request["id"], "ok": getattr(driver, request["call"])(request) or {}})
    except Exception as error:  # noqa: BLE001 - each call gets an answer
        emit({"id": request["id"], "error": "Unknown", "message": repr(error)})


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    driver = KazooDriver()
    for line in sys.stdin:
        threading.Thread(target=answer, args=(driver, json.loads(line)), daemon=True).start()


if __name__ == "__main__":
    main()
