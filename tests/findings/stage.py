"""A cluster with a Prometheus that watches it, and the checks of doctor, console and alerts."""

import concurrent.futures
import contextlib
import itertools
import json
import os
import re
import subprocess
import sys
import threading
import time
import urllib.parse
import urllib.request
from http.client import HTTPConnection
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/cluster"))
import members

ROOT = Path(__file__).resolve().parents[2]
# An address of the run's own network that is not loopback.
OTHER_ADDRESS = "192.0.2.1"
# Seconds for everything but the naming of a finding. `log-lost` stays for a minute.
PATIENCE = 90
REQUEST_TIMEOUT = 10

_ports = itertools.count(10_000)


def free_port():
    """Returns each port only once, so parallel scenarios cannot collide. The run has a network of its own."""
    return next(_ports)


def known_codes():
    """Returns the codes of all findings. `make test` compares the alerts with the rules."""
    return re.findall(r'oarlock:findings\{code="(.*?)"', (ROOT / "deploy/prometheus/alerts.yml").read_text())


def http(url, body=None, headers=None, tls=None):
    handlers = [urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls)]
    request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), headers or {})
    with urllib.request.build_opener(*handlers).open(request, timeout=REQUEST_TIMEOUT) as response:
        return response.read().decode()


def wait_for(what, condition):
    """Returns the first true result of `condition`. A server that does not answer counts as false."""
    return members.wait_until(condition, what, PATIENCE, interval=0.4, retry_on=(OSError,))


class Member(members.Member):
    """A member of a scenario, with a metrics port for Prometheus and small log segments."""

    def __init__(self, stage, name):
        super().__init__(stage.processes, stage.options.programs, name, stage.folder / name, free_port(), free_port())
        self.metrics_url = members.loopback_url(free_port())
        self.founders = stage.founders

    def default_flags(self):
        return {**super().default_flags(), "log-segment-bytes": 1 << 20}

    def wait_until_ready(self):
        wait_for(f"{self.name} is ready", lambda: self.check_ready(REQUEST_TIMEOUT))

    def restart(self):
        self.terminate()
        self.start()
        self.wait_until_ready()


class Stage:
    """Everything that one scenario starts."""

    def __init__(self, folder, options):
        self.folder, self.options, self.report = folder, options, []
        self.founders, self.members, self.mounts = [], [], []
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("OARLOCK_")}
        self.processes = members.Processes(logs=folder, cwd=folder, environment=self.environment)
        # Findings that were named too late. The scenario goes on, and fails at its end.
        self.late = []
        self.closed = threading.Event()
        self.prometheus = f"127.0.0.1:{free_port()}"
        # Flags of `oarlock`, and TLS settings and headers for the console.
        self.login, self.tls, self.console_headers = [], None, {}

    def prepare(self, count):
        # Changed in place, because the members share this list.
        self.founders[:] = [Member(self, f"n{number + 1}") for number in range(count)]
        self.members = list(self.founders)
        return self.founders

    def start(self, count=0):
        """Starts `count` new members, or else the prepared ones, and waits until Prometheus watches them."""
        for member in self.prepare(count) if count else self.founders:
            member.start()
        targets = [member.metrics_url.removeprefix("http://") for member in self.members]
        settings = {
            "global": {"scrape_interval": "500ms", "evaluation_interval": "250ms"},
            "rule_files": [str(ROOT / "deploy/prometheus/alerts.yml")],
            "scrape_configs": [{"job_name": "oarlock", "static_configs": [{"targets": targets}]}],
        }
        (self.folder / "prometheus.yml").write_text(json.dumps(settings))
        self.spawn("prometheus", ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=series",
                                  f"--web.listen-address={self.prometheus}"])
        for member in self.founders:
            member.wait_until_ready()
        wait_for("Prometheus sees a working cluster", lambda: self.query("oarlock_available == 1"))
        return self.founders

    def spawn(self, name, command):
        return self.processes.spawn(name, command)

    def command(self, *words):
        endpoints = ",".join(member.url for member in self.founders)
        return [self.options.programs / "oarlock", "--config-file=/dev/null", "-e", endpoints, *self.login, *words]

    def oarlock(self, *words, codes=(0,), environment=None):
        """Runs the command line, and returns its output. Raises OSError for an unexpected exit code."""
        done = subprocess.run(self.command(*words), env=self.environment | (environment or {}), cwd=self.folder,
                              text=True, stdin=subprocess.DEVNULL, capture_output=True)
        if done.returncode not in codes:
            raise OSError(f"oarlock {words} ended with {done.returncode}: {done.stderr}")
        return done.stdout

    def log_in(self, user, password_file):
        self.login += [f"--user={user}", f"--password-file={password_file}"]
        if not self.options.no_console:
            form = urllib.parse.urlencode({"user": user, "password": (self.folder / password_file).read_text()})
            member = self.founders[0]
            with contextlib.closing(HTTPConnection("127.0.0.1", member.port)) as connection:
                headers = {"Origin": member.url, "Content-Type": "application/x-www-form-urlencoded"}
                connection.request("POST", "/console/login", form, headers)
                self.console_headers["Cookie"] = connection.getresponse().headers["Set-Cookie"].split(";")[0]

    def repeat(self, action, pause=0.3):
        """Repeats an action in the background, whatever its errors. Returns an event that ends it."""
        stop = threading.Event()

        def loop():
            while not self.closed.is_set() and not stop.wait(pause):
                try:
                    action()
                except OSError:
                    pass

        threading.Thread(target=loop, daemon=True).start()
        return stop

    def small_disk(self, name, size):
        path = self.folder / name
        path.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", path], check=True)
        self.mounts.append(path)
        return path

    def close(self):
        self.closed.set()
        self.processes.kill_all()
        for path in self.mounts:
            subprocess.run(["umount", path], check=True)

    def query(self, expression):
        url = f"http://{self.prometheus}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
        return json.loads(http(url))["data"]["result"]

    def diagnosis(self):
        return json.loads(self.oarlock("doctor", "--output=json", codes=(0, 4)))

    def follower(self):
        """Returns the last member that follows. The console is read at the first."""
        roles = {member["name"]: member["role"] for member in self.diagnosis()["members"]}
        return [member for member in self.founders if roles[member.name] == "follower"][-1]

    def doctor_codes(self):
        return {finding["code"] for finding in self.diagnosis()["findings"]}

    def console_codes(self):
        page = http(f"{self.founders[0].url}/console/", headers=self.console_headers, tls=self.tls)
        if not re.search(r"\d of \d (voting )?member", page):
            raise OSError("the console's first page has no headline")
        return set(re.findall(r'data-finding="(.*?)"', page))

    def alert_codes(self):
        alerts = json.loads(http(f"http://{self.prometheus}/api/v1/alerts"))["data"]["alerts"]
        return {alert["labels"]["alertname"] for alert in alerts if alert["state"] == "firing"}

    def wait_for_all(self, what, is_expected):
        """Waits until the codes of doctor, console and alerts are as expected. Returns the seconds that each took."""
        sources = {"doctor": self.doctor_codes, "console": self.console_codes, "alert": self.alert_codes}
        if self.options.no_console:
            del sources["console"]
        begun = time.monotonic()

        def seconds(name):
            wait_for(f"{name} {what}", lambda: is_expected(sources[name]()))
            return time.monotonic() - begun

        with concurrent.futures.ThreadPoolExecutor(len(sources)) as pool:
            return dict(zip(sources, pool.map(seconds, sources)))

    def silent(self, *codes):
        """Waits until nobody names these findings."""
        self.wait_for_all(f"is silent about {codes}", lambda found: not found & set(codes))
        # A finding whose cause remains would be pending in a member that has just started.
        wait_for("none is pending", lambda: not any(one["code"] in codes for one in self.diagnosis()["pending"]))

    def named(self, *codes, subject=None):
        """Checks that everybody names these findings in time, counted from now."""
        took = self.wait_for_all(f"names {codes}", lambda found: found >= set(codes))
        matching = lambda: [finding for finding in self.diagnosis()["findings"] if finding["code"] in codes]
        findings = wait_for(f"doctor still names {codes}", matching)
        self.report.append(f"{', '.join(codes)}: " + ", ".join(f"{name} {s:.1f} s" for name, s in took.items()))
        self.report.extend(f"    {finding['says']}" for finding in findings)
        assert subject is None or {finding["subject"] for finding in findings} == {subject}, findings
        if max(took.values()) > self.options.within:
            self.late.extend(codes)
