"""Tests of figures and the page: python3 -m unittest discover -s bench"""

import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

from harness import cells, compare_report, markdown, ratios
from harness.figures import Figure, Figures, lookup
from harness.runs import Record
from harness.servers import Trouble


def report(rate, p50=100, p99=1000, cpu=50.0, **more):
    return {"operations": 10, "errors": 0, "per_second": rate, "latency_us": {"p50": p50, "p99": p99, "p999": p99},
            "server_cpu_us_per_operation": cpu, "notes": [["handover_p50_us", "7"]], **more}


def run(cell, server, *args, **kwargs):
    return {"cell": cell, "server": server, "round": 0, "report": report(*args, **kwargs)}


class OfRounds(unittest.TestCase):
    def test_the_median_is_told_with_its_range(self):
        figures = Figures([run("put/64", "etcd", rate) for rate in (30, 10, 20)])
        self.assertEqual(figures.get("put/64", "etcd", "per_second"), Figure(20, 10, 30))
        self.assertEqual(figures.median_report("put/64", "etcd")["per_second"], 20)
        self.assertIsNone(figures.get("put/64", "oarlock", "per_second"))

    def test_figures_are_found_by_path_and_among_the_notes(self):
        self.assertEqual(lookup(report(1, p99=5), "latency_us.p99"), 5)
        self.assertEqual(lookup(report(1), "handover_p50_us"), 7)
        self.assertIsNone(lookup({"failed": "no leader"}, "per_second"))

    def test_a_run_that_failed_has_no_figure(self):
        figures = Figures([run("put/1", "etcd", 5), {"cell": "put/1", "server": "etcd", "report": {"failed": "x"}}])
        self.assertEqual(figures.get("put/1", "etcd", "per_second"), Figure(5, 5, 5))
        self.assertEqual(figures.failures("put/1", "etcd"), ["x"])


class OfTheCells(unittest.TestCase):
    def test_no_cell_creates_the_keys_of_another(self) -> None:
        creating = [cell for cell in cells.ALL if cell.kind in ("fill", "watchers")]
        prefixes = [cell.arguments(1, 0, number)[-1] for cell in creating for number in range(3)]
        self.assertEqual(len(set(prefixes)), 3 * len(creating))

    def test_cells_have_names_of_their_own(self):
        self.assertEqual(len({cell.name for cell in cells.ALL}), len(cells.ALL))


class OfTheRatios(unittest.TestCase):
    RUNS = [run("put/64", "etcd", 100), run("put/64", "oarlock", 800, p99=250), run("get/64", "oarlock", 5),
            run("znode-get/64", "zookeeper", 24680), run("znode-get/64", "oarlock", 12340)]

    def test_the_mean_is_geometric_and_has_only_cells_with_a_peer(self):
        self.assertEqual(ratios.summary(ratios.of_server(Figures(self.RUNS), "oarlock")),
                         "2.00 times the peer's rate (geometric mean of 2 cells); 0.50 in the worst cell, `znode-get/64`")

    def test_the_chart_has_each_cell_on_a_logarithmic_scale(self):
        chart = ElementTree.fromstring(ratios.chart(ratios.of_server(Figures(self.RUNS), "oarlock")))
        _background, faster, slower = chart.findall("{*}rect")
        self.assertEqual(int(faster.get("width")), 3 * int(slower.get("width")))
        self.assertEqual(int(slower.get("x")) + int(slower.get("width")), int(faster.get("x")))
        self.assertLessEqual({"8.00", "0.25", "12,300", "getData, 64 clients"}, set(chart.itertext()))


class OfThePage(unittest.TestCase):
    ABOUT = {"command": "bench/compare BIN", "date": "today", "commit": "c", "machine": "m", "load": 0.5,
             "versions": {"etcd": "3.6", "oarlock": "0.1"}, "server_settings": {"etcd": "defaults"},
             "settings": {"asked": ["oarlock", "etcd", "zookeeper"], "rounds": 2, "seconds": 1, "warm_up": 1,
                          "load_seconds": 8, "load_rate": 1000}}

    def test_the_page_says_who_wins_and_who_is_missing(self):
        runs = [run("put/64", "etcd", 100, p99=900), run("put/64", "oarlock", 600, p99=1800)]
        page = compare_report.text(Figures(runs), self.ABOUT, {"etcd-put": "Puts"})
        self.assertIn("Left out, as it could not be found, installed or started: ZooKeeper.", page)
        self.assertIn("| put/64 | etcd | p99 | 900 µs | 1,800 µs | 2 times |", page)
        self.assertNotIn("| put/64 | etcd | throughput |", page)
        self.assertIn("![Puts](compare/etcd-put.svg)", page)

    def test_one_that_was_measured_alone_is_compared_with_nobody(self):
        about = {**self.ABOUT, "settings": {**self.ABOUT["settings"], "asked": ["oarlock"]}}
        page = compare_report.text(Figures([run("put/64", "oarlock", 600)]), about, {})
        self.assertIn("| put, 64 clients | Oarlock | 600 |", page)
        for words in ("Left out", "Where a peer wins"):
            self.assertNotIn(words, page)

    def test_a_failed_run_is_told(self):
        runs = [{"cell": "put/64", "server": "etcd", "report": {"failed": "no leader"}}]
        self.assertIn("failed: no leader", compare_report.text(Figures(runs), self.ABOUT, {}))

    def test_numbers_have_three_digits(self):
        words = [markdown.number(value) for value in (0, 0.1234, 12.34, 1234.5)]
        self.assertEqual(words, ["0", "0.123", "12.3", "1,234"])
        self.assertEqual(markdown.spread(Figure(5, 4, 6)), "5 (4..6)")


class OfTheRecord(unittest.TestCase):
    def test_runs_are_read_again_and_never_mixed(self):
        with tempfile.TemporaryDirectory() as directory:
            record = Record(Path(directory) / "new")
            record.begin({"versions": {"etcd": "3.6", "oarlock": "0.1"}, "server_settings": {}})
            record.add(cell="put/1", server="etcd", round=0, report=report(5))
            again = Record(record.directory)
            self.assertEqual([line["cell"] for line in again.runs()], ["put/1"])
            record.leave_out("etcd")
            self.assertEqual(again.about()["versions"], {"oarlock": "0.1"})
            with self.assertRaises(Trouble):
                record.begin({})
            with self.assertRaises(Trouble):
                Record(directory).runs()


if __name__ == "__main__":
    unittest.main()
