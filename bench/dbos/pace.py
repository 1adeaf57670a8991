#!/usr/bin/env python3
"""A shop on DBOS that calls a bank for each order: pace.py POSTGRES BANK SECONDS [ORDERS A SECOND]

64 clients order, as fast as they can or at a rate. Prints a line of JSON with the figures of the example `pace`.
"""

import http.client
import json
import sys
import threading
import time
from urllib.parse import urlsplit

from dbos import DBOS, SetWorkflowID

CLIENTS = 64
WARM_UP = 1
connections = threading.local()


@DBOS.step()
def pay(bank, order):
    if not hasattr(connections, "bank"):
        connections.bank = http.client.HTTPConnection(bank)
    connections.bank.request("POST", "/transfer", str(order))
    return connections.bank.getresponse().read().decode()


@DBOS.workflow()
def checkout(bank, order):
    return pay(bank, order)


def client(number, bank, since, seconds, rate, seen):
    """Sends orders one after the other, or at a given rate. The latency of an order counts from the time at which it
    was due."""
    begins, ends = since + WARM_UP, since + WARM_UP + seconds
    every = CLIENTS / rate if rate else 0
    due, order = since + every * number / CLIENTS, 0
    while due < ends:
        time.sleep(max(0, due - time.monotonic()))
        with SetWorkflowID(f"{since}-{number}-{order}"):
            checkout(bank, order)
        if due >= begins:
            seen.append(time.monotonic() - due)
        due, order = due + every if rate else time.monotonic(), order + 1


def main():
    postgres, bank, seconds, *rate = sys.argv[1:]
    settings = {"name": "shop", "system_database_url": postgres, "sys_db_pool_size": CLIENTS, "log_level": "ERROR"}
    DBOS(config=settings)
    DBOS.launch()
    seen = []
    numbers = (time.monotonic(), float(seconds), float(rate[0]) if rate else None)
    arguments = [(number, urlsplit(bank).netloc, *numbers, seen) for number in range(CLIENTS)]
    clients = [threading.Thread(target=client, args=each) for each in arguments]
    for each in clients:
        each.start()
    for each in clients:
        each.join()
    DBOS.destroy()
    seen.sort()
    latency = {f"p{part}": seen[len(seen) * part // 100] * 1e6 for part in (50, 99)}
    print(json.dumps({"per_second": len(seen) / float(seconds), "latency_us": latency}))


if __name__ == "__main__":
    main()
