"""The scenarios. Each begins without its findings, causes them, and mends them."""

import base64
import contextlib
import glob
import json
import os
import shutil
import signal
import socket
import ssl
import string
import subprocess
import time
from pathlib import Path

import zookeeper_client
from helpers import MESSAGES, Bank, PeerNetwork, service
from stage import OTHER_ADDRESS, ROOT, Member, free_port, http, wait_for

HERE = Path(__file__).resolve().parent
SCENARIOS = []


def causes(*names):
    def register(scenario):
        scenario.names = names
        SCENARIOS.append(scenario)
        return scenario

    return register


def check(stage, codes, cause, mend, subject=None):
    codes = codes.split()
    stage.silent(*codes)
    # Members keep the age of a finding for a moment after its end, which would shorten the measured time.
    time.sleep(3)
    cause()
    stage.named(*codes, subject=subject)
    mend()
    stage.silent(*codes)


def put(member):
    http(f"{member.url}/v3/kv/put", {"key": "YQ=="})


def fill(disk, left):
    """Fills a disk with a file, until this many bytes are left."""
    (disk / "filler").unlink(missing_ok=True)
    with open(disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk).free - left)


def faketime_library():
    return glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0]


def certify(stage, member, hosts="127.0.0.1,n1.example", days=365, age_days=0):
    """Gives a member a new certificate for clients, which it reads at once if it runs."""
    (stage.folder / f"certs/member-{member.name}.crt").unlink(missing_ok=True)
    clock = {"LD_PRELOAD": faketime_library(), "FAKETIME": f"-{age_days}d"} if age_days else {}
    stage.oarlock("certs", "make", "certs", f"--member={member.name}={hosts}", f"--days={days}", environment=clock)
    member.url = f"https://127.0.0.1:{member.port}"
    member.flags |= {"cert-file": f"certs/member-{member.name}.crt", "key-file": f"certs/member-{member.name}.key"}
    authority = stage.folder / "certs/ca.crt"
    stage.login, stage.tls = [f"--cacert={authority}"], ssl.create_default_context(cafile=authority)
    if member.process:
        member.process.send_signal(signal.SIGHUP)


def wait_for_release_level(stage):
    wait_for("the release level rises", lambda: "the highest" in stage.oarlock("upgrade"))


@causes("log-lost")
def log_lost(stage):
    disk, roles = stage.small_disk("audit", "64k"), iter(range(1000))
    stage.prepare(1)[0].flags["audit-log"] = disk / "audit.log"
    stage.start()

    def lose_lines():
        fill(disk, 0)
        while not stage.query("oarlock_audit_lost_lines_total > 0"):
            stage.oarlock("auth", "add-role", f"role-{next(roles)}")

    check(stage, "log-lost", lose_lines, (disk / "filler").unlink, "n1")


@causes("majority-at-risk", "member-silent", "no-majority")
def killed_members(stage):
    _, second, third = stage.start(3)
    stage.silent("no-majority")
    check(stage, "majority-at-risk member-silent", third.kill, third.start, "n3")
    send = lambda number: lambda: [member.process.send_signal(number) for member in (second, third)]
    check(stage, "no-majority", send(signal.SIGSTOP), send(signal.SIGCONT))


@causes("no-leader", "peers-apart", "member-behind")
def faulty_network(stage):
    network = PeerNetwork(stage.prepare(3))
    first, second, third = stage.start()
    wait_for("n1 leads", lambda: stage.oarlock("move-leader", "n1") is not None)
    part = lambda: network.block(lambda sender, to, _: {sender, to} == {second, third})
    check(stage, "peers-apart", part, network.heal)
    behind = stage.follower()

    def withhold_entries():
        network.block(lambda _, to, purpose: to is behind and purpose == MESSAGES)
        put(second if behind is third else first)

    check(stage, "member-behind", withhold_entries, network.heal, behind.name)

    def stop_elections():
        network.block(lambda _, __, purpose: purpose == MESSAGES)
        wait_for("the leader steps down", lambda: not stage.query("oarlock_is_leader == 1"))

    check(stage, "no-leader", stop_elections, network.heal)


@causes("disk-low", "disk-full")
def full_disk(stage):
    disk, (member,) = stage.small_disk("disk", "64m"), stage.prepare(1)
    member.data, member.flags["reserve-disk-bytes"] = disk / "data", 8 << 20
    stage.start()
    check(stage, "disk-low", lambda: fill(disk, 12 << 20), (disk / "filler").unlink, "n1")
    check(stage, "disk-full", lambda: fill(disk, 4 << 20), (disk / "filler").unlink, "n1")


@causes("backend-quota-low")
def backend_quota(stage):
    (member,) = stage.prepare(1)
    member.flags["quota-backend-bytes"] = 1_000_000
    stage.start()

    def fill_state():
        for number in range(1000):
            if any(finding["code"] == "backend-quota-low" for finding in stage.diagnosis()["pending"]):
                return
            key, value = (base64.b64encode(data).decode() for data in (b"%d" % number, os.urandom(40_000)))
            http(f"{member.url}/v3/kv/put", {"key": key, "value": value})
            time.sleep(0.3)

    def raise_quota():
        member.flags["quota-backend-bytes"] = 10_000_000
        member.restart()

    check(stage, "backend-quota-low", fill_state, raise_quota, "n1")


@causes("member-unstable", "leader-changes")
def recurring_faults(stage):
    first, second, third = stage.start(3)

    def restart_all():
        """Ends the findings, which would stay for 15 minutes: members count only what they have seen themselves."""
        for member in stage.founders:
            member.restart()

    def move_leader():
        for member in [first, second] * 3:
            wait_for(f"{member.name} leads", lambda: stage.oarlock("move-leader", member.name) is not None)
            time.sleep(2)

    def stop_often():
        for _ in range(4):
            third.terminate()
            time.sleep(4)
            third.start()
            third.wait_until_ready()
            time.sleep(2)

    check(stage, "leader-changes", move_leader, restart_all)
    check(stage, "member-unstable", stop_often, restart_all, "n3")


@causes("damaged-data")
def damaged_data(stage):
    (member,) = stage.start(1)
    member_id = int(stage.diagnosis()["members"][0]["id"], 16)
    alarm = {"memberID": str(member_id), "alarm": "CORRUPT"}
    send = lambda action: lambda: http(f"{member.url}/v3/maintenance/alarm", {"action": action, **alarm})
    check(stage, "damaged-data", send("ACTIVATE"), send("DEACTIVATE"), "n1")


@causes("clock-off")
def clock_off(stage):
    offset = stage.folder / "offset"

    def set_clock(text):
        offset.with_suffix(".new").write_text(text)
        offset.with_suffix(".new").rename(offset)

    set_clock("+0")
    stage.prepare(3)[0].environment = {
        "LD_PRELOAD": faketime_library(),
        "FAKETIME_TIMESTAMP_FILE": str(offset),
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    stage.start()
    check(stage, "clock-off", lambda: set_clock("+30"), lambda: set_clock("+0"), "n1")


@causes("slow-disk")
def slow_disk(stage):
    library, switch = stage.folder / "slow_sync.so", stage.folder / "slow"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, HERE / "slow_sync.c"], check=True)
    stage.prepare(1)[0].environment = {"LD_PRELOAD": str(library)}
    (member,) = stage.start()

    def slow_down():
        switch.touch()
        stage.repeat(lambda: put(member))

    check(stage, "slow-disk", slow_down, switch.unlink, "n1")


@causes("certificate-ends", "certificate-expired", "certificate-name")
def certificates(stage):
    (member,) = stage.prepare(1)
    certify(stage, member)
    member.flags["advertise-client-urls"] = f"{member.url},https://n1.example:{member.port}"
    stage.start()
    renew = lambda: certify(stage, member)
    check(stage, "certificate-ends", lambda: certify(stage, member, days=30, age_days=24), renew, "n1")
    # A client that checks the certificate cannot ask for the finding, so only the alert has it.
    certify(stage, member, days=30, age_days=31)
    wait_for("the alert fires", lambda: "certificate-expired" in stage.alert_codes())
    renew()
    stage.silent("certificate-expired")
    check(stage, "certificate-name", lambda: certify(stage, member, hosts="127.0.0.1"), renew, "n1")


@causes("files-low")
def files_low(stage):
    stage.prepare(1)[0].flags["max-connections"] = 50
    (member,), connections = stage.start(), contextlib.ExitStack()

    def leak_connections():
        for _ in range(41):
            connection = connections.enter_context(socket.create_connection(("127.0.0.1", member.port)))
            # The member closes connections that are idle.
            stage.repeat(lambda to=connection: to.sendall(b"GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n"), 5)

    check(stage, "files-low", leak_connections, connections.close, "n1")


@causes("quota-full")
def quota_full(stage):
    stage.start(1)
    wait_for_release_level(stage)
    stage.oarlock("quota", "set", "prefix", "/app/", "--keys=1")
    stage.oarlock("quota", "set", "prefix", "/logs/", "--bytes=1000")
    for key in ("/app/a", "/logs/a"):
        check(stage, "quota-full", lambda: stage.oarlock("put", key, "x" * 960), lambda: stage.oarlock("delete", key))


@causes("late-heartbeats")
def late_heartbeats(stage):
    (member,), stalls = stage.start(1), []

    def stall():
        member.process.send_signal(signal.SIGSTOP)
        time.sleep(0.3)
        member.process.send_signal(signal.SIGCONT)

    check(stage, "late-heartbeats", lambda: stalls.append(stage.repeat(stall)), lambda: stalls.pop().set(), "n1")


@causes("transaction-in-doubt", "transaction-damaged")
def transactions(stage):
    stage.start(1)
    bank, forced = Bank(stage), []
    # Only a superuser may finish a branch that another user has prepared.
    permit = lambda: bank.sql("ALTER ROLE app SUPERUSER")
    check(stage, "transaction-in-doubt", lambda: bank.prepare("admin"), permit, Bank.ROOT)

    def force():
        forced.append(bank.prepare("app"))
        words = ["--config=agent.toml", "--resource=bank", "--commit", "--reason=test", "--yes"]
        stage.oarlock("atomic", "force", forced[0], *words)

    acknowledge = lambda: stage.oarlock("atomic", "damage", "--config=agent.toml", "--acknowledge", forced[0])
    check(stage, "transaction-damaged", force, acknowledge, Bank.ROOT)
    bank.sql("ALTER ROLE app NOLOGIN", "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'")
    wait_for("the root is unchecked", lambda: "cannot reach a database (bank)" in stage.oarlock("doctor", codes=(0, 4)))


@causes("unknown-calls")
def unknown_calls(stage):
    stage.start(1)
    shim, calls = f"127.0.0.1:{free_port()}", []
    stage.spawn("shim", stage.command("shim", "--name=bank", f"--listen={shim}", f"--backend={service(calls.append)}"))

    def call():
        with contextlib.suppress(OSError):
            http(f"http://{shim}/pay", {}, {"Idempotency-Key": "order-7"})
        return calls

    settle = lambda: stage.oarlock("shim", "settle", "bank", "keys/order-7", "--not-executed")
    check(stage, "unknown-calls", lambda: wait_for("the bank gets the call", call), settle, "/shims/bank")


@causes("set-aside")
def set_aside(stage):
    stage.start(1)
    shop, path, booked = f"127.0.0.1:{free_port()}", ["/pay"], []

    def checkout(asked):
        """Calls the bank, and then a service that never responds, so that the request stays open."""
        backend = "parcels" if asked["responses"] else "bank"
        return {"calls": [{"backend": backend, "path": path[0], "json": {}}]}

    (stage.folder / "agent.toml").write_text(
        f'[[replica]]\nname = "shop"\nprogram = "{service(checkout)}"\nhandlers = ["checkout"]\nlisten = "{shop}"\n'
        f'[replica.backends.bank]\nidempotent = "{service(lambda _: {})}"\n'
        f'[replica.backends.parcels]\nidempotent = "{service(booked.append)}"\n'
    )
    start_agent = lambda: stage.spawn("agent", stage.command("agent", "--config=agent.toml"))
    agent = start_agent()
    ordering = stage.repeat(lambda: http(f"http://{shop}/checkout/anna", {}, {"Idempotency-Key": "order-7"}))
    wait_for("the bank's response is in the journal", lambda: booked)
    ordering.set()
    listed = lambda: [json.loads(line) for line in stage.oarlock("work", "--output=jsonl").splitlines()]

    def deploy_another_function():
        agent.terminate()
        agent.wait()
        path[0] = "/transfer"
        start_agent()
        wait_for("the request is set aside", lambda: any(work["state"] == "set-aside" for work in listed()))

    end = lambda: stage.oarlock("work", "end", listed()[0]["work"], "--error=cancelled")
    check(stage, "set-aside", deploy_another_function, end, "/replicated/shop")


@causes("job-failing", "job-overdue")
def jobs(stage):
    stage.start(1)
    run = lambda name, *words: stage.spawn("job", stage.command("once", name, *words)).wait()
    check(stage, "job-failing", lambda: run("report/1", "--", "false"), lambda: run("report/2", "--", "true"), "jobs")
    expect = lambda name, time: run(name, f"--expect-every={time}", "--", "true")
    check(stage, "job-overdue", lambda: expect("report/3", "1s"), lambda: expect("report/4", "1h"), "jobs")


@causes("shards-unowned")
def shards_unowned(stage):
    stage.start(1)
    stage.oarlock("pool", "create", "work", "--slots=4")
    stage.oarlock("pool", "pin", "work", "0", "absent")
    join = lambda: stage.spawn("instance", stage.command("pool", "join", "work", "--instance=a"))
    check(stage, "shards-unowned", join, lambda: stage.oarlock("pool", "pin", "work", "0", "a"), "pools")


@causes("archive-old")
def archive_old(stage):
    first, *_ = stage.start(3)
    start = lambda: stage.spawn("archiver", stage.command("archive", "run", "--to=archive", "--file-every=500ms"))
    archivers = [start()]
    wait_for("the archive has a snapshot", lambda: stage.oarlock("archive", "status", "archive"))
    time.sleep(3)
    check(stage, "archive-old", archivers[0].kill, lambda: archivers.append(start()))
    # Only the first member has heard from the archiver, and the others must tell it after its restart.
    archivers[1].kill()
    time.sleep(3)
    first.restart()
    stage.named("archive-old")
    archivers.append(start())
    stage.silent("archive-old")
    archivers[2].terminate()
    archivers[2].wait()
    time.sleep(5)
    assert all(finding["code"] != "archive-old" for finding in stage.diagnosis()["pending"]), "it has signed off"


def add_site(stage, member=None):
    """Adds the site `b` with one member, and returns that member when it has caught up."""
    wait_for_release_level(stage)
    member = member or Member(stage, "b1")
    stage.oarlock("member", "add", "b1", "--site=b", f"--peer-urls={member.peer_url}")
    members = ",".join(f"{one.name}={one.peer_url}" for one in [*stage.founders, member])
    member.flags = {"initial-cluster": members, "initial-cluster-state": "existing"}
    member.start()
    member.wait_until_ready()
    wait_for("the site has caught up", lambda: stage.query('oarlock_site_lag_seconds{site="b"} < 1'))
    return member


@causes("site-behind")
def site_behind(stage):
    stage.start(1)
    member = add_site(stage)
    check(stage, "site-behind", member.kill, member.start, "b")


@causes("site-removed", "split-brain")
def site_lost(stage):
    (lost,) = stage.prepare(1)
    member = Member(stage, "b1")
    stage.members.append(member)
    stage.start()
    add_site(stage, member)
    stage.silent("site-removed", "split-brain")
    lost.kill()
    # Doctor and the console are asked at site b from now on.
    stage.founders = [member]
    wait_for("site b takes over", lambda: stage.oarlock("site", "failover", "b", "--pause=0"))
    stage.named("site-removed", subject="main")
    shutil.rmtree(lost.data)
    lost.start()
    stage.named("split-brain", subject="main")
    stage.oarlock("site", "return", "main")
    stage.silent("site-removed", "split-brain")


@causes("site-votes")
def site_votes(stage):
    """Only release 0.3 gives a following site a vote."""
    (founder,) = stage.prepare(1)
    new_command, founder.command = founder.command, [os.environ["OARLOCK_PREVIOUS"]]
    stage.start()
    add_site(stage)
    stage.oarlock("member", "promote", "b1")
    founder.command = new_command
    founder.restart()
    stage.named("site-votes", subject="b")
    stage.oarlock("site", "switchover", "main")
    stage.silent("site-votes")


@causes("upgrade-waits", "versions-differ")
def upgrade(stage):
    *_, old = stage.prepare(3)
    new_command, old.command = old.command, [os.environ["OARLOCK_PREVIOUS"]]
    stage.start()
    stage.named("upgrade-waits", "versions-differ")
    old.command = new_command
    old.restart()
    stage.silent("upgrade-waits", "versions-differ")


@causes("one-machine", "even-members")
def placement(stage):
    members = stage.start(3)
    stage.named("one-machine")
    for member in members[1:]:
        # A kernel of its own, as far as the member can tell.
        (stage.folder / f"{member.name}.boot").write_text(member.name)
        script = f'mount --bind {member.name}.boot /proc/sys/kernel/random/boot_id && exec "$@"'
        member.command = ["unshare", "--mount", "sh", "-c", script, "-", *member.command]
        member.restart()
    wait_for("all members report", lambda: not stage.diagnosis()["unchecked"])
    stage.silent("one-machine")

    def remove_last():
        name = stage.founders.pop().name
        # Exit code 3: an earlier attempt has removed it.
        wait_for(f"{name} is removed", lambda: stage.oarlock("member", "remove", name, codes=(0, 3)) is not None)

    check(stage, "even-members", remove_last, remove_last)


@causes("open-access", "clear-text")
def security(stage):
    (member,) = stage.start(1)

    def listen(urls):
        member.flags["listen-client-urls"] = urls
        member.restart()

    expose = lambda: listen(f"{member.url},http://{OTHER_ADDRESS}:{member.port}")
    check(stage, "clear-text", expose, lambda: listen(member.url))
    stage.named("open-access")
    (stage.folder / "password").write_text("correct horse")
    stage.oarlock("auth", "add", "root", "--role=root", "--new-password-file=password")
    stage.oarlock("auth", "enable")
    stage.log_in("root", "password")
    stage.silent("open-access")


@causes("znode-reply-large", "history-unlimited")
def zookeeper(stage):
    (member,) = stage.start(1)
    port = free_port()

    def restart_with(flags):
        member.flags |= flags
        member.restart()

    port_flags = {"zookeeper-listen": f"127.0.0.1:{port}", "zookeeper-max-request-bytes": "4MiB"}
    retention = {"auto-compaction-retention": "1h"}
    check(stage, "history-unlimited", lambda: restart_with(port_flags), lambda: restart_with(retention))
    wait_for_release_level(stage)
    zookeeper_client.create(port, b"/large", bytes(2 << 20))
    # A member remembers a large reply for ten minutes, or until it restarts.
    check(stage, "znode-reply-large", lambda: zookeeper_client.read(port, b"/large"), member.restart, "znodes")


@causes("dashboard")
def dashboard(stage):
    file = ROOT / "deploy/grafana/oarlock.json"
    servers = Path(os.environ.get("OARLOCK_SERVERS", Path.home() / ".cache/oarlock/servers"))
    subprocess.run([servers / "grafana-sdk/bin/python", HERE / "read_dashboard.py", file], check=True)
    (member,) = stage.prepare(1)
    certify(stage, member)
    stage.start()
    wait_for_release_level(stage)
    stage.repeat(lambda: stage.oarlock("put", "/a", "1"))
    add_site(stage)
    panels = json.loads(file.read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    cluster_id = wait_for("the cluster's id", lambda: stage.query("oarlock_cluster_info"))[0]["metric"]["cluster_id"]
    variables = {"job": "oarlock", "cluster": "", "namespace": "", "cluster_id": cluster_id, "__rate_interval": "1m"}
    for query in queries:
        filled = string.Template(query).substitute(variables)
        wait_for(f"a number from {filled}", lambda: any(series["value"][1] != "NaN" for series in stage.query(filled)))
    stage.report.append(f"dashboard: each of {len(queries)} queries gives a series")
