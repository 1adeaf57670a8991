"""A cluster with a Prometheus that watches it, and the checks of doctor, console and alerts."""

import concurrent.futures
import itertools
import json
import os
import re
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# An address of the run's own network that is not loopback.
OTHER_ADDRESS = "192.0.2.1"
# Seconds for everything but the naming of a finding. `log-lost` stays for a minute.
PATIENCE = 90

_ports = itertools.count(10_000)


def free_port():
    return next(_ports)


def known_codes():
    """Returns the codes of all findings. `make test` compares the alerts with the rules."""
    return re.findall(r'oarlock:findings\{code="(.*?)"', (ROOT / "deploy/prometheus/alerts.yml").read_text())


def http(url, body=None, headers=None, tls=None):
    handlers = [urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls)]
    request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), headers or {})
    with urllib.request.build_opener(*handlers).open(request, timeout=10) as response:
        return response.read().decode()


def wait_for(what, condition):
    """Returns the first true result of `condition`. A server that does not answer counts as false."""
    deadline, error = time.monotonic() + PATIENCE, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except OSError as failure:
            error = failure
        time.sleep(0.4)
    raise AssertionError(f"not within {PATIENCE} s: {what}; last error: {error}")


class Member:
    """The settings of a member, which a scenario may change before each start, and its process."""

    def __init__(self, stage, name):
        self.stage, self.name, self.process = stage, name, None
        self.port, self.peer_port = free_port(), free_port()
        self.url, self.peer_url = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{self.peer_port}"
        self.metrics_url = f"http://127.0.0.1:{free_port()}"
        self.data = stage.folder / name
        self.command, self.flags, self.environment = [stage.options.programs / "oarlockd"], {}, {}

    def start(self):
        flags = {
            "name": self.name,
            "data-dir": self.data,
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-metrics-urls": self.metrics_url,
            "listen-peer-urls": f"http://127.0.0.1:{self.peer_port}",
            "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": ",".join(f"{member.name}={member.peer_url}" for member in self.stage.founders),
            "log-segment-bytes": 1 << 20,
            **self.flags,
        }
        words = [f"--{flag}={value}" for flag, value in flags.items() if value is not None]
        self.process = self.stage.spawn(self.name, [*self.command, *words], self.environment)

    def wait_until_ready(self):
        wait_for(f"{self.name} is ready", lambda: http(f"{self.metrics_url}/readyz"))

    def kill(self):
        self.process.kill()
        self.process.wait()

    def restart(self):
        self.process.terminate()
        self.process.wait()
        self.start()
        self.wait_until_ready()


class Stage:
    """Everything that one scenario starts."""

    def __init__(self, folder, options):
        self.folder, self.options, self.report = folder, options, []
        self.founders, self.members, self.processes, self.mounts = [], [], [], []
        self.closed = threading.Event()
        self.prometheus = f"127.0.0.1:{free_port()}"
        # Flags of `oarlock`, and TLS settings and headers for the console.
        self.login, self.tls, self.console_headers = [], None, {}

    def prepare(self, count):
        self.founders = [Member(self, f"n{number + 1}") for number in range(count)]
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

    def spawn(self, name, command, environment=None):
        with open(self.folder / f"{name}.log", "ab") as log:
            process = subprocess.Popen(command, env=self.environment(environment), cwd=self.folder,
                                       stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.processes.append(process)
        return process

    def environment(self, more=None):
        return {**{name: value for name, value in os.environ.items() if not name.startswith("OARLOCK_")}, **(more or {})}

    def command(self, *words):
        endpoints = ",".join(member.url for member in self.founders)
        return [self.options.programs / "oarlock", *words, "--config-file=/dev/null", "-e", endpoints, *self.login]

    def oarlock(self, *words, codes=(0,)):
        """Runs the command line, and returns its output. Raises OSError for an unexpected exit code."""
        done = subprocess.run(self.command(*words), env=self.environment(), cwd=self.folder, text=True,
                              stdin=subprocess.DEVNULL, capture_output=True)
        if done.returncode not in codes:
            raise OSError(f"oarlock {words} ended with {done.returncode}: {done.stderr}")
        return done.stdout

    def repeat(self, action):
        """Repeats an action in the background, whatever its errors. Returns an event that ends it."""
        stop = threading.Event()

        def loop():
            while not self.closed.is_set() and not stop.wait(0.3):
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
        for process in self.processes:
            process.kill()
            process.wait()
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
        begun = time.monotonic()

        def seconds(name):
            wait_for(f"{name} {what}", lambda: is_expected(sources[name]()))
            return time.monotonic() - begun

        with concurrent.futures.ThreadPoolExecutor(len(sources)) as pool:
            return dict(zip(sources, pool.map(seconds, sources)))

    def silent(self, *codes):
        """Waits until nobody names these findings."""
        self.wait_for_all(f"is silent about {codes}", lambda found: not found & set(codes))

    def named(self, *codes, subject=None):
        """Checks that everybody names these findings in time, counted from now."""
        took = self.wait_for_all(f"names {codes}", lambda found: found >= set(codes))
        findings = [finding for finding in self.diagnosis()["findings"] if finding["code"] in codes]
        self.report.append(f"{', '.join(codes)}: " + ", ".join(f"{name} {s:.1f} s" for name, s in took.items()))
        self.report.extend(f"    {finding['says']}" for finding in findings)
        assert subject is None or {finding["subject"] for finding in findings} == {subject}, findings
        assert max(took.values()) <= self.options.within, f"not within {self.options.within} s"
