"""A worker for the previous release's library, whose driver has no queues. Prints each payload, and ends after `last`.

Takes the endpoints and the queue's path.
"""

import sys

import oarlock

with oarlock.Client(sys.argv[1]) as client:
    queue = client.queue(sys.argv[2])
    queue.put("from-the-old-library")
    payload = ""
    while payload != "last":
        with queue.claim() as item:
            payload = item.text
            print(payload, flush=True)
