"""Measures the time and size of pages in a large state, and the processor time that an open page costs."""

import http.client
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Cluster, wait_until

PAGE_MS_MAX, PAGE_BYTES_MAX, CORE_PERCENT_MAX = 100, 100_000, 1.0
LOCKS_OF_A_REQUEST, KEYS_OF_A_TRANSACTION, LOADS = 64, 100, 9
PAGES = ["", "keys", "keys?prefix=/data/", "keys?prefix=/data/0000/", "keys?key=/data/0000/0000000",
         "keys/deleted?prefix=/data/", "locks", "locks?waiting=1", "locks?name=lock-000000", "sessions", "pools",
         "pools?pool=carts", "work", "access", "search?q=nothing-has-this", "search?q=/data/0000/"]
LIVE_PAGES = ["", "keys?prefix=/data/", "locks", "sessions"]


def fill(cluster, keys, locks):
    def put(first):
        numbers = range(first, min(first + KEYS_OF_A_TRANSACTION, keys))
        cluster.put_all((b"/data/%04d/%07d" % (number // 1000, number), b"v" * 100) for number in numbers)

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(put, range(0, keys, KEYS_OF_A_TRANSACTION)))
    for first in range(0, locks, LOCKS_OF_A_REQUEST):
        names = [f"lock-{number:06}" for number in range(first, min(first + LOCKS_OF_A_REQUEST, locks))]
        cluster.background("lock", *names)
        wait_until(lambda: b"holds this" in cluster.request(f"/console/locks?name={names[0]}")[1], "a lock")
    cluster.run("pool", "create", "carts", "--slots", "256")
    cluster.background("pool", "join", "carts", "--instance", "a")
    wait_until(lambda: b"all owned" in cluster.request("/console/pools")[1], "the pool")


def processor_seconds(pid):
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def core_percent(cluster, seconds):
    """Returns the share of a core that n1 uses, while a key changes each second so that open pages have news."""
    before, began = processor_seconds(cluster.members["n1"].process.pid), time.monotonic()
    for _ in range(seconds):
        cluster.put_all([(b"/clock", b"tick")])
        time.sleep(1)
    return 100 * (processor_seconds(cluster.members["n1"].process.pid) - before) / (time.monotonic() - began)


def percent_with_open_page(cluster, page, seconds):
    connection = http.client.HTTPConnection("127.0.0.1", cluster.members["n1"].port)
    connection.request("GET", f"/console/{page}", headers={"Accept": "text/event-stream"})
    stream, is_done, events = connection.getresponse(), threading.Event(), []
    assert b'"content"' in stream.readline()

    def read():
        while not is_done.is_set() and (line := stream.readline()):
            events.append(line)

    reader = threading.Thread(target=read)
    reader.start()
    percent = core_percent(cluster, seconds)
    is_done.set()
    reader.join()
    connection.close()
    assert any(b'"stamp"' in event for event in events), f"{page} was not updated in {seconds} s"
    return percent


def measure(arguments):
    """Prints the figures, and returns whether all are within their budgets."""
    over = []
    with Cluster(arguments.programs, 3, {"console": "write"}) as cluster:
        fill(cluster, arguments.keys, arguments.locks)
        print(f"{arguments.keys} keys, {arguments.locks} locks; median and slowest of {LOADS} loads")
        for page in PAGES:
            times = []
            for _ in range(LOADS):
                began = time.perf_counter()
                status, body = cluster.request(f"/console/{page}")
                times.append(1000 * (time.perf_counter() - began))
                assert status == 200, f"{page}: {status}"
                time.sleep(0.3 if page == "" else 0)  # members share a diagnosis for a moment
            median = statistics.median(times)
            print(f"{median:7.1f} ms {max(times):7.1f} ms {len(body) / 1000:6.1f} KB  /console/{page}", flush=True)
            if median >= PAGE_MS_MAX or len(body) >= PAGE_BYTES_MAX:
                over.append(f"/console/{page}")
        for page in LIVE_PAGES:
            idle = core_percent(cluster, arguments.seconds)
            cost = percent_with_open_page(cluster, page, arguments.seconds) - idle
            print(f"{cost:7.2f} % of a core, above {idle:.2f} % without it: /console/{page} is open", flush=True)
            if cost >= CORE_PERCENT_MAX:
                over.append(f"/console/{page} while it is open")
    print("over budget: " + ", ".join(over) if over else "all within the budgets")
    return not over
