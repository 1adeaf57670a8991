"""Tests of the pages of bench/compare, bench/scale, bench/tail and bench/clients."""

import os
import sys
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

from harness import (
    client_libraries,
    clients_report,
    curves,
    deeds,
    dns,
    polls,
    ratios,
    scale_report,
    scenes,
    tail_report,
)
from harness.figures import Figures

ABOUT = {"command": "bench/x BIN", "date": "today", "commit": "c", "machine": "m", "load": 0.5,
         "versions": {"oarlock": "0.1"}, "server_settings": {"oarlock": "defaults"},
         "settings": {"seconds": 3, "rate": 1000, "event": 4}}


def run(cell, server, cpu=10.0, p999=2000, memory=100):
    latency = {"p50": 1000, "p99": 1500, "p999": p999, "max": 9000}
    report = {"per_second": 50.0, "latency_us": latency, "server_cpu_us_per_operation": cpu, "errors": 1, "unsent": 2,
              "server_resident_mib": memory, "longest_silence_ms": 12, "notes": []}
    return {"cell": cell, "server": server, "round": 0, "report": report}


class OfClients(unittest.TestCase):
    def test_oarlock_is_compared_and_failures_are_named(self):
        runs = [run("put/64/clientv3", "empty"), run("put/64/clientv3", "oarlock"),
                run("put/64/clientv3", "etcd", cpu=50.0), run("get/64/clientv3", "oarlock"),
                {"cell": "get/64/clientv3", "server": "etcd", "round": 0, "report": {"failed": "refused"}}]
        runs[0]["report"]["per_second"], runs[1]["report"]["per_second"] = 400.0, 100.0
        page = clients_report.text(Figures(runs), ABOUT | {"settings": {"rounds": 1, "seconds": 3}})
        self.assertIn("| put | 64 | `clientv3` | 2 | 20 | 25 | – |", page)
        self.assertIn("| get, linearizable | 64 | `clientv3` | – | – | – | – |", page)
        self.assertIn("* get/64/clientv3 on etcd: refused", page)
        self.assertNotIn("| `etcd-client` |", page)

    def test_a_program_that_fails_is_reported_with_its_last_words(self):
        # Python takes the place of the program, and `-c` that of the endpoints.
        cluster = SimpleNamespace(pids=lambda: str(os.getpid()), endpoints=lambda: "-c")
        script = "import os; print(flush=True); os.write(2, b'first\\nrefused'); os._exit(1)"
        self.assertEqual(client_libraries.run(sys.executable, cluster, [script]), {"failed": "refused"})


class OfCompare(unittest.TestCase):
    def test_the_faster_arrangement_of_threads_is_named(self):
        for rate, advice in [(100.0, "`--runtime compact` is faster"), (51.0, "equally fast"), (25.0, "the default is faster")]:
            runs = [run("put/64", "oarlock"), run("put/64", "other-runtime"), run("get/64", "oarlock")]
            runs[1]["report"]["per_second"] = rate
            section = ratios.runtime_advice(Figures(runs), "compact")
            self.assertIn(f"{rate / 50:.2f} times", section)
            self.assertIn(advice, section)
        self.assertEqual(ratios.runtime_advice(Figures([run("put/64", "oarlock")]), "compact"), "")


class OfScale(unittest.TestCase):
    def test_growth_is_from_the_smallest_to_the_largest(self):
        runs = [run("keys-put/100000", "oarlock", cpu=30.0, memory=200), run("keys-put/1000", "oarlock")]
        page = scale_report.text(Figures(runs), ABOUT, [])
        self.assertIn("| Puts among many keys | Oarlock | 1,000 to 100,000 | 10 | 30 | 3 | 1,059 B on all servers |", page)

    def test_points_are_in_order_and_those_that_failed_are_none(self):
        runs = [run("keys-put/100000", "etcd"), run("keys-put/1000", "etcd")]
        runs.append({"cell": "keys-put/10000", "server": "etcd", "report": {"failed": "x", "notes": []}})
        found = scale_report.points(curves.KEYS[0], Figures(runs), "etcd")
        self.assertEqual([size for size, _ in found], [1000, 100000])

    def test_every_curve_asks_for_what_it_varies(self):
        for curve in curves.ALL:
            for arguments in curve.arguments.values():
                words = [str(word) for word in arguments(4321)]
                self.assertTrue("4321" in words or curve in curves.NODES, curve.name)
        self.assertEqual(curves.powers(10, 1000), [10, 100, 1000])
        self.assertEqual(curves.powers(10, 5000), [10, 100, 1000, 5000])
        self.assertEqual(curves.powers(10, 5), [])

    def test_a_large_request_is_told_with_who_waited(self):
        deleted = run("delete/10000", "oarlock")
        deleted["report"]["notes"].append(["took_ms", "250.0"])
        failed = {"cell": "delete/100000", "server": "oarlock", "report": {"failed": "x"}}
        page = scale_report.text(Figures([deleted, failed]), ABOUT, [])
        self.assertIn("| delete keys in one request | Oarlock | 10,000 | 250 | 9 | 3 |", page)
        self.assertNotIn("100,000", page)
        self.assertEqual(len({deed.name for deed in deeds.ALL}), len(deeds.ALL))


class Waiting(BaseHTTPRequestHandler):
    """Handler whose requests wait for a change. It answers with 200, or with 503 on the path for errors."""

    changed = threading.Event()

    def do_GET(self):
        self.changed.wait(10)
        self.send_response(503 if self.path == "/full" else 200)
        self.end_headers()

    def log_message(self, *_words):
        pass


class OfPolls(unittest.TestCase):
    def test_all_wait_for_the_change(self):
        with ThreadingHTTPServer(("127.0.0.1", 0), Waiting) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            url = f"http://127.0.0.1:{server.server_port}"
            self.assertLess(polls.answered(url, "/web", 20, Waiting.changed.set), 5)
            with self.assertRaisesRegex(OSError, "3 of 3"):
                polls.answered(url, "/full", 3, lambda: None)
            server.shutdown()


class OfDns(unittest.TestCase):
    def test_a_question_is_as_the_protocol_has_it(self):
        packet = dns.question("web.service.oarlock.", 7)
        self.assertEqual(packet, b"\0\7\1\0\0\1" + bytes(6) + b"\3web\7service\7oarlock\0\0\1\0\1")

    def test_its_report_has_the_figures_of_others(self):
        report = dns.report([0.001, 0.002, 0.003], 1, 2, 0.006)
        self.assertEqual((report["per_second"], report["latency_us"]["p50"], report["errors"]), (1.5, 2000, 1))
        self.assertAlmostEqual(report["server_cpu_us_per_operation"], 2000)
        self.assertIn("failed", dns.report([], 3, 2, 0))


class OfTail(unittest.TestCase):
    def test_a_scene_is_compared_with_the_quiet_one(self):
        runs = [run("quiet", "oarlock"), run("compaction", "oarlock", p999=6000)]
        page = tail_report.text(Figures(runs), ABOUT, [])
        self.assertIn(f"| {scenes.Compaction().title} | Oarlock | 1 | 1.5 | 6 | 9 | 12 | 3 | 3 |", page)

    def test_a_scene_that_failed_is_told(self):
        runs = [{"cell": "quiet", "server": "oarlock", "report": {"failed": "no leader"}}]
        self.assertIn("failed: no leader", tail_report.text(Figures(runs), ABOUT, []))

    def test_scenes_have_names_of_their_own(self):
        self.assertEqual(len({scene.name for scene in scenes.ALL}), len(scenes.ALL))

    def test_a_quick_run_tells_what_it_did(self):
        about = {**ABOUT, "settings": {**ABOUT["settings"], "quick": True}}
        page = tail_report.text(Figures([run("session-storm", "oarlock")]), about, [])
        self.assertIn("10,000 sessions (etcd: 1,000 leases) expire at once", page)


if __name__ == "__main__":
    unittest.main()
