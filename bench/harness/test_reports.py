"""Tests of the pages of bench/scale, bench/tail, bench/tls, bench/clients, bench/atomic and bench/services."""

import os
import sys
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

from harness import (
    atomic_report,
    client_libraries,
    clients_report,
    curves,
    deeds,
    dns,
    polls,
    scale_report,
    scenes,
    services_report,
    tail_report,
    tls_report,
    transfers,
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


class OfTls(unittest.TestCase):
    def test_a_row_says_how_much_is_left(self):
        runs = [run("puts, 64 clients/clear", "oarlock"), run("puts, 64 clients/tls", "oarlock")]
        runs[1]["report"]["per_second"] = 45.0
        about = ABOUT | {"settings": {"rounds": 1, "seconds": 3}}
        page = tls_report.text(Figures(runs), about)
        self.assertIn("| puts, 64 clients | Oarlock | 50 | 45 | 90 | 1.5 | 1.5 |", page)
        # The machine is half as fast in the second round.
        runs += [run("puts, 64 clients/clear", "oarlock"), run("puts, 64 clients/tls", "oarlock")]
        runs[2]["report"]["per_second"], runs[3]["report"]["per_second"] = 25.0, 20.0
        page = tls_report.text(Figures(runs), about)
        self.assertIn("| 85 (80..90) |", page)
        self.assertNotIn("1 client", page.replace("64 clients", ""))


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


def transfer(way, clients, rate, p50):
    report = {"per_second": rate, "errors": 0, "latency_us": {"p50": p50, "p99": 2 * p50}}
    return {"cell": f"transfer/{clients}", "server": way, "report": report}


def doubt(server, seconds):
    return {"cell": "doubt/prepared", "server": server, "report": {"in_doubt_ms": seconds * 1000}}


class OfAtomic(unittest.TestCase):
    ABOUT = {**ABOUT, "settings": {"rounds": 1, "seconds": 5, "databases": "PostgreSQL 15", "ways": ["oarlock"]}}
    RUNS = [transfer("memory", 1, 100, 5000), transfer("oarlock", 1, 90, 6000), transfer("narayana", 1, 95, 7000),
            transfer("memory", 64, 1000, 9000), transfer("oarlock", 64, 800, 9000), transfer("narayana", 64, 400, 9000),
            {"cell": "put/1", "server": "oarlock", "report": {"latency_us": {"p50": 1200}}},
            doubt("oarlock", 7), doubt("narayana", 30)]

    def page(self, *further):
        return atomic_report.text(Figures([*self.RUNS, *further]), self.ABOUT)

    def test_goals_are_reached_or_not(self):
        page = self.page()
        self.assertIn("1 ms more; a write takes 1.2 ms | yes |", page)
        self.assertIn("| 0.8 times | **no** |", page)
        self.assertIn("than Narayana, its log in files | 2 times | yes |", page)
        self.assertIn("| at most 7 s | yes |", page)
        self.assertIn("| at most 11 s | **no** |", self.page(doubt("oarlock", 11)))

    def test_a_peer_that_is_ahead_is_named(self):
        self.assertIn("* Narayana, its log in files, 1 clients: throughput is 1.06 times better.", self.page())
        self.assertNotIn("64 clients: throughput is", self.page())

    def test_what_is_missing_or_failed_is_told(self):
        failed = {"cell": "transfer/64", "server": "plain", "report": {"failed": "no space"}}
        page = self.page(failed)
        self.assertIn("| 64 | two commits (unsafe) | failed: no space |", page)
        self.assertIn("Left out, as it could not be fetched or compiled: two commits; ", page)

    def test_what_receipts_cost_is_read_and_judged(self):
        printed = "database   | workers | without | with receipts | part\nMariaDB    |      16 |   500/s |         350/s | 0.70\n"
        ((cell, report),) = transfers.parse_receipts(printed)
        page = self.page({"cell": cell, "server": "oarlock", "report": report})
        self.assertIn("| MariaDB | 16 | 500/s | 350/s | 0.7 | **no** |", page)

    def test_java_gets_addresses_of_its_own_form(self):
        found = transfers.jdbc("postgres://oarlock@127.0.0.1:7/postgres")
        self.assertEqual(found, "jdbc:postgresql://127.0.0.1:7/postgres?user=oarlock")
        self.assertEqual(transfers.jdbc("mariadb://a@b:1/c"), "jdbc:mariadb://b:1/c?user=a")


def orders(cell, way, rate, p50, idle=0.3):
    report = {"per_second": rate, "latency_us": {"p50": p50, "p99": 2 * p50}, "idle": idle}
    return {"cell": cell, "server": way, "report": report}


class OfServices(unittest.TestCase):
    SETTINGS = {"rounds": 1, "seconds": 5, "rate": 800, "ways": ["parallel", "dbos"], "peer": "DBOS 3 on PostgreSQL 15"}
    RUNS = [orders("most", "unreplicated", 4000, 9000), orders("most", "parallel", 1000, 50000),
            orders("most", "dbos", 100, 40000), orders("paced/800", "unreplicated", 800, 6000)]

    def page(self, *further, **settings):
        about = {**ABOUT, "settings": {**self.SETTINGS, **settings}}
        return services_report.text(Figures([*self.RUNS, *further]), about)

    def test_the_goal_is_reached_or_not(self):
        self.assertIn("| 1.2 times at 800 orders/s, with 30% left | yes |", self.page(orders("paced/800", "parallel", 800, 7200)))
        self.assertIn("| 2 times at 800 orders/s, with 30% left | **no** |", self.page(orders("paced/800", "parallel", 800, 12000)))
        self.assertIn("| not measured | – |", self.page())

    def test_a_miss_at_a_higher_load_says_so(self):
        reached, missed = (self.page(orders("paced/800", "parallel", 800, p50, idle=0.1)) for p50 in (7200, 12000))
        self.assertIn("with 10% left | yes |", reached)
        self.assertIn("with 10% left | **no**, at a higher load |", missed)

    def test_rates_are_compared_with_one_process(self):
        self.assertIn("| a key for each client | 1,000 | 0.25 | 50 | 100 |", self.page())

    def test_a_peer_that_is_ahead_is_named(self):
        page = self.page()
        self.assertIn("* DBOS, as fast as they can: p50 is 1.25 times better.", page)
        self.assertNotIn("throughput is", page)

    def test_what_is_missing_or_failed_is_told(self):
        page = self.page({"cell": "most", "server": "shimmed", "report": {"failed": "no space"}}, ways=["parallel"])
        self.assertIn("a shim before the bank | failed: no space |", page)
        self.assertIn("DBOS is left out", page)


if __name__ == "__main__":
    unittest.main()
