#!/usr/bin/python3
"""Tests the web console in Chromium, on a real cluster. With --measure, measures it in a large state instead."""

import argparse
import base64
import http.server
import json
import re
import signal
import sys
import threading
import time
from pathlib import Path
from urllib.parse import quote

from cluster import Cluster, wait_until

CLICKS_MAX = 4
WINDOWS = 7
NOTICE_SECONDS_MAX = 3
CACHE = Path.home() / ".cache/oarlock"
HOSTILE = "<img src=x onerror=alert(1)>\"'><script>alert(2)</script>\u202egnp.\x07"
HOSTILE_SHOWN = HOSTILE.replace("\u202e", "\\u{202e}").replace("\x07", "\\x07")
HOSTILE_KEY = b"/odd/" + HOSTILE.encode() + b"\xff"
LIMITS = "/config/checkout/limits"
LEASE = 0x694D7A3C52E1B804


def limits(rate):
    return json.dumps({"requests_per_second": rate, "burst": 50, "regions": ["eu-west", "us-east"]})


def fill(cluster):
    """Makes the state of a small shop."""
    now = int(time.time() * 1e6)
    call = {"method": "POST", "path": "/payments", "why": "the bank has closed the connection", "at": now - 540_000_000}
    content = {"method": "POST", "path": "/payments", "body": ""}
    request = {"handler": "order", "at": now - 4_000_000_000, "aside": {"journal": "reserve stock", "handler": "pay"}}
    cluster.put_all([
        (HOSTILE_KEY, HOSTILE_KEY), (b"/config/checkout/currency", b"EUR"), (b"/config/search/boost", b"1.5"),
        (b"/config/motd", b"Welcome"), (b"/shims/bank/open/keys/order-7", json.dumps(call).encode()),
        (b"/shims/bank/keys/order-7", json.dumps({"state": "unknown", "why": call["why"], "content": content}).encode() + b"\n"),
        (b"/replicated/shop/requests/anna/order-9", json.dumps(request).encode())])
    networks = ",".join(f"10.0.{number}.0/24" for number in range(250))
    for value in [networks, f"{networks},0.0.0.0/0"]:
        cluster.run("put", "/config/networks", value)
    cluster.request("/v3/lease/grant", json.dumps({"ID": LEASE, "TTL": 3600}))
    claim = {"name": base64.b64encode(b"/locks/migrate").decode(), "lease": LEASE}
    cluster.request("/v3/lock/lock", json.dumps(claim))
    wait_until(lambda: b"next release level" not in cluster.request("/console/")[1], "the release level")
    cluster.run("auth", "add-role", "shop")
    cluster.run("auth", "grant", "shop", "readwrite", "/config/", "--prefix")
    cluster.enable_authentication({"root": "root", "anna": "shop", "otto": "shop"})
    cluster.run("quota", "set", "prefix", "/config/", "--keys", "10", "--bytes", "1MiB")
    cluster.run("put", LIMITS, limits(200), user="anna")
    cluster.run("put", "/config/old", "gone")
    cluster.run("delete", "/config/old", user="otto")
    cluster.run("queue", "put", "/queues/mails", "to anna")
    cluster.run("pool", "create", "carts", "--slots", "32")
    for lock, holder in [("deploy", "ci-runner-3"), ("nightly-report", "batch-1"), (f"odd-{HOSTILE}", HOSTILE)]:
        cluster.background("lock", lock, "--metadata", holder)
    wait_until(lambda: "deploy" in cluster.run("lock", "ls"), "the holder")
    cluster.background("lock", "deploy", "--metadata", "ci-runner-8")
    cluster.background("elect", "run", "billing", "10.0.0.7:80")
    cluster.background("service", "register", "web", "web-1", "--address", "10.0.0.7", "--port", "8080")
    for instance in ["cart-1", "cart-2", "cart-3"]:
        cluster.background("pool", "join", "carts", "--instance", instance)
    wait_until(lambda: "cart-3" in cluster.run("pool", "status", "carts"), "the pool's members")
    wait_until(lambda: "ci-runner-8" in cluster.run("lock", "why", "deploy"), "the waiter")


def leader_and_followers(cluster, browser):
    browser.open(f"{cluster.url()}/console/")
    browser.wait_for("3 of 3 members agree")
    leader = browser.text(".facts dd")
    return leader, [name for name in cluster.members if name != leader]


def find_the_holder(cluster, browser):
    browser.choose("Locks")
    browser.wait_for("deploy\tci-runner-3")


def see_why_a_lock_is_not_granted(cluster, browser):
    browser.choose("Locks")
    browser.choose("deploy")
    browser.wait_for("ci-runner-8\nwaits for\ndeploy\nheld by\nci-runner-3")


def put_the_old_value_back(cluster, browser):
    cluster.run("put", LIMITS, limits(200), user="anna")
    cluster.run("put", LIMITS, limits(2), user="otto")
    browser.search("limits")
    browser.choose(LIMITS)
    browser.wait_for("by otto", ".lead")
    browser.choose("Put back")
    browser.choose("Put back")
    browser.wait_for("The old value is back")
    assert cluster.run("get", LIMITS).strip() == limits(200)


def find_the_member_that_lags(cluster, browser):
    slow = next(name for name in leader_and_followers(cluster, browser)[1] if name != "n1")
    cluster.members[slow].process.send_signal(signal.SIGSTOP)
    try:
        cluster.run("put", "/config/motd", "Hello")
        browser.wait_for(f"{slow}\tsilent")
    finally:
        cluster.members[slow].process.send_signal(signal.SIGCONT)
    browser.wait_for(f"{slow}\tup to date")


def drain_a_member(cluster, browser):
    browser.choose("Pools")
    browser.choose("carts")
    # A form is void after a move, so the pool must be at rest.
    wait_until(lambda: browser.script(
        "return [...document.querySelectorAll('.chips')].filter((row) => row.children.length >= 10).length === 3"
        " && !document.querySelector('.moving')"), "a balanced pool")
    browser.choose("Drain", row="cart-2")
    browser.wait_for("hands over")
    browser.choose("Drain")
    browser.wait_for("cart-2\tdraining\t\n–")
    cluster.run("pool", "activate", "carts", "cart-2")


def tasks(cluster, browser, arguments):
    for browser.uses_keyboard in [False, True]:
        for task in [find_the_holder, see_why_a_lock_is_not_granted, put_the_old_value_back, drain_a_member,
                     find_the_member_that_lags]:
            browser.open(f"{cluster.url()}/console/")
            task(cluster, browser)
            print(f"  {task.__name__}: {browser.clicks} {'steps by keyboard' if browser.uses_keyboard else 'clicks'}")
            assert browser.clicks <= CLICKS_MAX
    browser.uses_keyboard = False
    assert not (messages := browser.messages()), messages


def pages(cluster, browser, arguments):
    """Every page, light, dark and narrow: a screenshot, no finding of axe-core, and no message or foreign request."""
    root, axe, problems = f"{cluster.url()}/console/", arguments.axe.read_text(), []
    cluster.run("put", LIMITS, limits(20), user="otto")
    # Name, address, and the links that lead on from there.
    for name, address, *labels in [
        ("cluster", ""), ("keys", "keys?prefix=/config/"), ("deleted", "keys/deleted?prefix=/config/"),
        ("key", f"keys?key={LIMITS}"), ("compare", f"keys?key={LIMITS}", "changed"),
        ("restore", f"keys?key={LIMITS}", "Put back"), ("hostile", f"keys?key={quote(HOSTILE_KEY)}"),
        ("locks", "locks"), ("lock", "locks?name=deploy"), ("revoke", "locks?name=deploy", "Take away"),
        ("znodes", "znodes?path=/zookeeper"),
        ("sessions", "sessions"), ("session", "locks?name=deploy", "ci-runner-3"),
        ("end", "locks?name=deploy", "ci-runner-3", "End session"), ("pools", "pools"), ("pool", "pools?pool=carts"),
        ("instance", "pools?pool=carts&instance=cart-1"), ("shard", "pools?pool=carts&shard=3"),
        ("drain", "pools?pool=carts", "Drain"), ("services", "services"), ("service", "services?service=web"),
        ("work", "work"), ("recovery", "recovery"), ("etcd-lock", "locks?name=/locks/migrate"),
        ("long-line", "keys?key=/config/networks", "changed"),
        ("settle", "work", "Settle"), ("access", f"access?user=anna&kind=key&name={LIMITS}"), ("search", "search?q=o"),
        ("login", "", "Log out"),
    ]:
        if not re.search(arguments.pages, name):
            continue
        browser.look("light")
        browser.open(root + address)
        for label in labels:
            browser.choose(label)
        if name in ["hostile", "locks", "sessions", "search"]:
            browser.wait_for(HOSTILE_SHOWN)
        for kind in ["light", "dark", "narrow"]:
            browser.screenshot(kind, arguments.out / f"{name}-{kind}.png")
            found = browser.accessibility_violations(axe) if kind != "narrow" else []
            if browser.script("return document.documentElement.scrollWidth > innerWidth"):
                found.append("the page scrolls sideways")
            if browser.script("return [...document.querySelectorAll('.button, nav a')]"
                              ".some((link) => link.getBoundingClientRect().right > innerWidth)"):
                found.append("a button or a link of the navigation is outside of the screen")
            problems += [f"{name}, {kind}: {problem}" for problem in found]
        loaded = browser.script("return performance.getEntriesByType('resource').map((entry) => entry.name)")
        problems += [f"{name} loads {url}" for url in loaded if not url.startswith(root)]
        problems += [f"{name}: {line}" for line in browser.messages() if not (name == "login" and "401" in line)]
        if name == "login":
            browser.look("light")
            browser.log_in(root, "root")
    browser.look("light")
    print(f"  screenshots are in {arguments.out}")
    assert not problems, "\n".join(problems)


class ForeignPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<!doctype html><title>Another program</title><body>")

    def log_message(self, *_):
        pass


def foreign_page(cluster, browser, arguments):
    """A page on another port of the same host, for which the browser would send the user's cookie."""
    cluster.run("put", LIMITS, limits(3), user="otto")
    page = f"{cluster.url()}/console/keys?key={LIMITS}"
    browser.open(page)
    browser.choose("Put back")
    action, seen = browser.driver.current_url, browser.script("return document.querySelector('[name=seen]').value")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), ForeignPage) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        browser.open(f"http://127.0.0.1:{server.server_port}/")
        read = browser.driver.execute_async_script("""
            const [page, done] = arguments;
            const read = (credentials) => fetch(page, {credentials}).then(() => "read", () => "blocked");
            Promise.all([read("include"), read("omit")]).then(done);""", page)
        assert read == ["blocked", "blocked"], read
        frame = browser.driver.execute_async_script("""
            const frame = Object.assign(document.createElement("iframe"), {src: arguments[0]});
            frame.onload = () => arguments[1](frame);
            document.body.append(frame);""", page)
        browser.driver.switch_to.frame(frame)
        assert not browser.script("return document.querySelector('.brand')"), "the console is framed"
        browser.driver.switch_to.default_content()
        browser.navigate(lambda: browser.script("""
            const form = Object.assign(document.createElement("form"), {method: "post", action: arguments[0]});
            form.append(Object.assign(document.createElement("input"), {name: "seen", value: arguments[1]}));
            document.body.append(form);
            form.submit();""", action, seen))
        server.shutdown()
    browser.wait_for("only the console's own pages", "body")
    assert cluster.run("get", LIMITS).strip() == limits(3)
    browser.messages()


def many_windows(cluster, browser, arguments):
    """More visible windows than the browser has connections: all load, and the oldest pauses until it is used."""
    driver = browser.driver
    first = driver.current_window_handle
    page = f"{cluster.url()}/console/keys?key=/config/motd"
    browser.open(page)
    for _ in range(WINDOWS - 1):
        driver.switch_to.new_window("window")
        browser.open(page)
    cluster.run("put", "/config/motd", "seven windows")
    browser.wait_for("seven windows")
    paused = []
    for window in driver.window_handles:
        driver.switch_to.window(window)
        paused += [window] if "Paused" in browser.text("#connection") else []
    assert paused, "no window has paused"
    driver.switch_to.window(paused[0])
    driver.find_element("css selector", "h1").click()
    browser.wait_for("seven windows")
    for window in set(driver.window_handles) - {first}:
        driver.switch_to.window(window)
        driver.close()
    driver.switch_to.window(first)


def leader_dies(cluster, browser, arguments):
    """A page at a follower tells of the new leader. A page at the leader tells of its silence. Both go on."""
    for is_at_leader in [False, True]:
        leader, followers = leader_and_followers(cluster, browser)
        browser.open(f"{cluster.url(leader if is_at_leader else followers[0])}/console/keys?key=/config/motd")
        if browser.text("h1") == "Log in":
            browser.log_in(browser.driver.current_url, "root")
        browser.script("window.isSamePage = true")
        cluster.run("put", "/config/motd", f"before {is_at_leader}")
        browser.wait_for(f"before {is_at_leader}")
        cluster.members[leader].kill()
        began = time.monotonic()
        notice = wait_until(lambda: browser.text("[role=status]").strip(), "a notice")
        seconds = time.monotonic() - began
        print(f"  after {seconds:.1f} s: {' '.join(notice.split())}")
        assert seconds < NOTICE_SECONDS_MAX
        assert "Not live" not in notice or " UTC." in notice
        browser.screenshot("light", arguments.out / f"{'member' if is_at_leader else 'leader'}-dead.png")
        cluster.run("put", "/config/motd", f"after {is_at_leader}")
        cluster.members[leader].start()
        browser.wait_for(f"after {is_at_leader}")
        assert browser.script("return window.isSamePage") and not browser.text("#connection")
        wait_until(cluster.members[leader].is_ready, "the former leader")


def readme(_, browser, arguments):
    """The page of locks for the README. It needs a cluster of its own, because `fill` causes findings."""
    with Cluster(arguments.programs, 3, {"console-title": "production"}) as cluster:
        wait_until(lambda: "the highest" in cluster.run("upgrade"), "the release level")
        # Each claim waits for the one before it, so that the same processes hold and wait in each run.
        for name, process in [("billing", "10.0.0.7:80"), ("billing", "10.0.0.8:80"), ("deploy", "ci-runner-3"),
                              ("deploy", "ci-runner-8"), ("nightly-report", "batch-1")]:
            command = ["elect", "run", name] if name == "billing" else ["lock", name, "--metadata"]
            cluster.background(*command, process)
            wait_until(lambda: name in cluster.run("lock", "ls") and process in cluster.run("lock", "why", name), process)

        browser.open(f"{cluster.url()}/console/")
        browser.wait_for("Healthy")
        browser.choose("Locks")
        browser.wait_for("deploy\tci-runner-3")
        browser.resize(780, 540)  # as wide as the README's text
        browser.driver.save_screenshot(str(arguments.out / "console-locks.png"))
        browser.look("light")


def main():
    checks = {check.__name__: check for check in [pages, tasks, foreign_page, leader_dies, many_windows, readme]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", help="folder with oarlockd and oarlock")
    parser.add_argument("--only", action="append", choices=checks, help="run this check; may be repeated")
    parser.add_argument("--pages", default="", help="regular expression for the names of the pages to check")
    parser.add_argument("--out", type=Path, default=CACHE / "console", help="folder for screenshots")
    parser.add_argument("--axe", type=Path, default=CACHE / "axe-core/node_modules/axe-core/axe.min.js")
    parser.add_argument("--measure", action="store_true")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--locks", type=int, default=10_000)
    parser.add_argument("--seconds", type=int, default=30, help="duration of each measurement of processor time")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that the members end, too
    if arguments.measure:
        from measure import measure
        sys.exit(0 if measure(arguments) else 1)
    from browser import Browser
    arguments.out.mkdir(parents=True, exist_ok=True)
    failed = []
    with Cluster(arguments.programs, 3, {"cors": "*", "console-title": "production"}) as cluster, Browser() as browser:
        fill(cluster)
        browser.log_in(f"{cluster.url()}/console/", "root")
        for name in arguments.only or checks:
            print(name, flush=True)
            try:
                checks[name](cluster, browser, arguments)
            except AssertionError as error:
                print(f"  FAILED: {error!r}".replace("\\n", "\n"), flush=True)
                failed.append(name)
    sys.exit(f"failed: {', '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main()
