#!/usr/bin/env python3
"""Runs run.py with the scenarios that fit this release. Takes the same arguments."""

import base64
import contextlib
import functools
import importlib
import shutil
import signal
import socket
import ssl
import sys
from typing import Any

sys.dont_write_bytecode = True

# These modules have no type annotations, so the type checker must not follow them.
run: Any = importlib.import_module("run")
scenarios: Any = importlib.import_module("scenarios")

# Only release 0.3 gives a following site a vote, and its members are refused. The rule has a unit test.
scenarios.SCENARIOS.remove(scenarios.site_votes)
CODES = [code for code in run.known_codes() if code != "site-votes"]
run.known_codes = lambda: CODES


def force_flag(stage: Any) -> None:
    *_, member = stage.prepare(3)
    member.flags["force-new-cluster"] = "true"
    stage.start()
    stage.named("force-flag-set", subject=member.name)

    del member.flags["force-new-cluster"]
    member.restart()
    stage.silent("force-flag-set")


def memory_unequal(stage: Any) -> None:
    *_, member = stage.prepare(3)
    member.flags["memory-limit-bytes"] = "256MiB"
    stage.start()
    stage.named("memory-unequal", subject=member.name)

    del member.flags["memory-limit-bytes"]
    member.restart()
    stage.silent("memory-unequal")


def memory_low(stage: Any) -> None:
    (member,) = stage.prepare(1)
    member.flags["memory-limit-bytes"] = "256MiB"
    stage.start()
    scenarios.http(f"{member.url}/v3/kv/put", {"key": "YQ==", "value": base64.b64encode(bytes(1 << 20)).decode()})

    with contextlib.ExitStack() as connections:

        def ask_without_reading() -> None:
            connection = connections.enter_context(socket.create_connection(("127.0.0.1", member.port)))
            request = b'POST /v3/kv/range HTTP/1.1\r\nhost: localhost\r\ncontent-length: 14\r\n\r\n{"key":"YQ=="}'
            connection.sendall(request * 10)

        asking = stage.repeat(ask_without_reading, 0.1)
        stage.named("memory-low", subject=member.name)
        asking.set()
    stage.silent("memory-low")


def unfinished_members(stage: Any) -> None:
    stage.start(3)
    scenarios.wait_for_release_level(stage)
    invite = functools.partial(stage.oarlock, "member", "invite", "n4", "--peer-urls=http://127.0.0.1:1")
    uninvite = functools.partial(stage.oarlock, "member", "uninvite", "n4")
    scenarios.check(stage, "change-unfinished", invite, uninvite)

    name = stage.founders.pop().name
    # Exit code 3: an earlier attempt has removed it.
    scenarios.wait_for(f"{name} is removed", lambda: stage.oarlock("member", "remove", name, codes=(0, 3)) is not None)
    scenarios.check(stage, "member-missing", invite, uninvite)


def unfinished_move(stage: Any) -> None:
    stage.start(3)
    freeze = functools.partial(stage.oarlock, "etcd", "freeze", "--oarlock")
    scenarios.check(stage, "move-unfinished", freeze, lambda: freeze("--undo"))


def client_certificates(stage: Any) -> None:
    members = stage.prepare(3)
    certs = stage.folder / "certs"
    for member in members:
        scenarios.certify(stage, member)
        member.flags |= {"trusted-ca-file": certs / "ca.crt", "client-crl-file": certs / f"{member.name}.crl"}

    def copy_list(receivers: list[Any]) -> None:
        for member in receivers:
            shutil.copy(certs / "revoked.crl", certs / f"{member.name}.crl")
            if member.process:
                member.process.send_signal(signal.SIGHUP)

    def connect_as_app(age_days: int) -> None:
        (certs / "user-app.crt").unlink(missing_ok=True)
        clock = {"LD_PRELOAD": scenarios.faketime_library(), "FAKETIME": f"-{age_days}d"}
        stage.oarlock("certs", "make", "certs", "--user=app", environment=clock)
        context = ssl.create_default_context(cafile=certs / "ca.crt")
        context.load_cert_chain(certs / "user-app.crt", certs / "user-app.key")
        scenarios.http(f"{members[0].url}/version", tls=context)

    def revoke() -> None:
        stage.oarlock("certs", "revoke", "certs", "--user=app")
        copy_list(members[:1])

    copy_list(members)
    stage.oarlock("certs", "make", "certs", "--user=me")
    stage.login += [f"--cert={certs / 'user-me.crt'}", f"--cert-key={certs / 'user-me.key'}"]
    stage.tls.load_cert_chain(certs / "user-me.crt", certs / "user-me.key")
    stage.start()
    scenarios.check(stage, "client-certificate-ends", lambda: connect_as_app(360), lambda: connect_as_app(0))
    scenarios.check(stage, "trust-differs", revoke, lambda: copy_list(members))


scenarios.causes("change-unfinished", "member-missing")(unfinished_members)
scenarios.causes("client-certificate-ends", "trust-differs")(client_certificates)
scenarios.causes("move-unfinished")(unfinished_move)
scenarios.causes("memory-unequal")(memory_unequal)
scenarios.causes("memory-low")(memory_low)
scenarios.causes("force-flag-set")(force_flag)

if __name__ == "__main__":
    run.main()
