"""A web shop in Python, like examples/shop_replica.rs. Its agent asks it for each next step, and stores its state.

Its argument is JSON, with `name`, `listen`, `protocol`, and the steps of its `versions`. Version 2 is at the path /2.
"""

import contextlib
import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SETTINGS = json.loads(sys.argv[1])


def checkout(steps, order, state):
    """Makes the steps until one is refused. Returns the number of the customer's orders, and the outcomes."""
    number = state.get("orders", 0) + 1

    outcomes = []
    for step in steps:
        content = f"{step['path']} {SETTINGS['name']} {order}"
        response = yield {**step, "headers": {"order-number": str(number)}, "body": content}
        outcomes.append([step["path"], [response["status"], response["body"]] if "status" in response else None])
        if response.get("status", 200) != 200:
            break

    state["orders"] = number
    return [number, outcomes]


class Shop(BaseHTTPRequestHandler):
    def do_POST(self):
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        steps = SETTINGS["versions"].get(self.path[1:])
        if steps is None:
            return self.send_error(404)

        run = checkout(steps, asked["request"], asked["state"])
        made = []
        try:
            call = next(run)
            for response in asked["responses"]:
                made.append(call)
                call = run.send(response)
            answer = {"calls": [call]}
        except StopIteration as end:
            answer = {"reply": end.value, "state": asked["state"]}
        if SETTINGS["protocol"] == 2 and self.headers["Oarlock-Protocol"] == "2":
            answer["made"] = made

        # The agent may have been killed meanwhile.
        with contextlib.suppress(OSError):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_):
        pass


host, port = SETTINGS["listen"].split(":")
ThreadingHTTPServer((host, int(port)), Shop).serve_forever()
