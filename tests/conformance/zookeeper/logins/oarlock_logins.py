"""The parts of kerberos_suite.py that apply only to Oarlock: its messages, its defaults and its libraries."""

import base64
import contextlib
import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from kdc import FOREIGN_REALM, FOREIGN_USER, HOST_USER, SERVER, USER, WEB_SERVER, Kdc
from login_clients import (
    DIGEST_USER,
    PASSWORD,
    WRONG_PASSWORD,
    Login,
    LoginChecks,
    OneWayLogin,
    RecordedLogin,
    digest_login,
    expect,
    expect_login,
    expect_refusal,
    kinit_with_lifetime,
    require,
    ticket_login,
)
from members import HOST, wait_until
from servers import Ensemble, Settings
from wire_session import Code, WireSession

KERBEROS_LIBRARY = re.compile(r"lib(?:gssapi|krb5|k5crypto)\S*")


def process_of(ensemble: Ensemble) -> subprocess.Popen[bytes]:
    process = ensemble.members[1].process
    assert process
    return process


def libraries(checks: LoginChecks) -> None:
    with checks.check("libraries/none-linked"):
        linked = subprocess.run(["ldd", checks.programs / "oarlockd"], capture_output=True, text=True, check=True).stdout
        expect(KERBEROS_LIBRARY.findall(linked), [], "Kerberos libraries")

    settings = Settings(sasl_users={DIGEST_USER: PASSWORD})
    with checks.check("libraries/none-loaded-without-a-keytab"), checks.ensemble(settings) as ensemble:
        checks.kdc.kinit(USER)
        expect_logged_refusal(checks.kdc, ensemble, ticket_login(), "kerberos")
        expect(KERBEROS_LIBRARY.findall(Path(f"/proc/{process_of(ensemble).pid}/maps").read_text()), [], "Kerberos libraries")


def keytabs(checks: LoginChecks) -> None:
    right = checks.kdc.server_keytab.read_bytes()
    keytab = checks.kdc.folder / "member.keytab"

    def install(content: bytes | None) -> None:
        keytab.unlink(missing_ok=True)
        if content is not None:
            keytab.touch(mode=0o600)
            keytab.write_bytes(content)

    # The file's content, and a pattern for the cause in the message.
    cases = {
        "missing": (None, "no such file|not exist"),
        "empty": (b"", "empty|format"),
        "garbage": (base64.b64encode(right), "not a keytab|format"),
        "other-principal": (checks.kdc.client_keytab.read_bytes(), re.escape(SERVER)),
    }
    install(right)
    with checks.ensemble(Settings(kerberos=replace(checks.kdc.server_settings(), keytab=keytab))) as ensemble:
        command = process_of(ensemble).args
        assert isinstance(command, list)
        ensemble.stop(1)
        with checks.check("keytab/right/check"):
            code, output = run_member([*command, "--check"])
            require(code == 0, output)

        for case, (content, cause) in cases.items():
            install(content)
            for moment, options in (("start", []), ("check", ["--check"])):
                with checks.check(f"keytab/{case}/{moment}"):
                    code, output = run_member([*command, *options])
                    require(code > 0 and "panicked" not in output, f"exit code {code}: {output}")
                    message = "\n".join(line for line in output.splitlines() if str(keytab) in line)
                    require(re.search(cause, message, re.IGNORECASE), f"no line names the file and the cause: {output}")


def run_member(command: list[str | Path]) -> tuple[int, str]:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("OARLOCK_", "ETCD"))}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=30, check=False)
    return done.returncode, done.stdout + done.stderr


def secrets(kdc: Kdc, login: Login) -> Iterator[str]:
    """Yields the passwords, and pieces of the keys and of the tokens in the forms in which a program may print bytes."""
    yield from (PASSWORD, WRONG_PASSWORD)
    yield from (response.decode() for response in re.findall(rb"response=(\w+)", b",".join(login.tokens)))
    keys = re.findall(r"\(0x(\w+)\)", kdc.run("klist", "-k", "-K", kdc.server_keytab))
    require(keys, "klist shows no keys")
    for secret in (*map(bytes.fromhex, keys), *login.tokens):
        for offset in range(0, len(secret) - 11, 12):
            piece = secret[offset : offset + 12]
            yield from (piece.hex(), piece.hex().upper(), base64.b64encode(piece).decode(), str(list(piece))[1:-1])


def failed_logins(ensemble: Ensemble) -> int:
    metrics = dict(line.split("\t") for line in ensemble.members[1].four_letter_word("mntr").splitlines())
    require("zk_auth_failed_count" in metrics, "mntr lacks zk_auth_failed_count")
    return int(metrics["zk_auth_failed_count"])


def expect_logged_refusal(kdc: Kdc, ensemble: Ensemble, login: Login, cause: str) -> None:
    """Expects that a login fails, is counted, and leaves one line with the client's address and the pattern `cause`."""
    counted = failed_logins(ensemble)
    offset = len(ensemble.log(1))

    def new_lines() -> list[str]:
        return [line for line in ensemble.log(1)[offset:].splitlines() if re.search("(?i)log ?in|sasl|kerberos", line)]

    expect_refusal(ensemble.connect_string, login)
    wait_until(new_lines, "a line in the log", timeout=10)
    expect(failed_logins(ensemble), counted + 1, "zk_auth_failed_count")

    lines = new_lines()
    require(len(lines) == 1 and HOST in lines[0] and re.search(cause, lines[0], re.IGNORECASE), f"the log has {lines}")
    log = ensemble.log(1)
    expect([secret for secret in secrets(kdc, login) if secret in log], [], "secrets in the log")


def expect_disconnect(ensemble: Ensemble, cause: str) -> None:
    """Expects that a right login gets no answer, so that the client tries another member, and that the log has `cause`."""
    counted = failed_logins(ensemble)
    with WireSession(ensemble.connect_string) as session, contextlib.suppress(ConnectionError):
        code = ticket_login().run(session)
        require(False, f"the member has answered with {code}")
    wait_until(lambda: re.search(f"cannot check Kerberos tokens: .*{cause}", ensemble.log(1)), "a line in the log", timeout=10)
    expect(failed_logins(ensemble), counted, "zk_auth_failed_count")


def failures(checks: LoginChecks) -> None:
    kdc = checks.kdc
    with checks.ensemble(Settings(kerberos=kdc.server_settings(), sasl_users={DIGEST_USER: PASSWORD})) as ensemble:
        address = ensemble.connect_string
        kdc.kinit(USER)
        accepted = ticket_login()
        with checks.check("both-mechanisms-on-one-port"):
            expect_login(address, accepted, USER)
            expect_login(address, digest_login(PASSWORD), DIGEST_USER)

        with checks.check("log/replay"):
            expect_logged_refusal(kdc, ensemble, RecordedLogin(accepted.tokens), "replay")
        with checks.check("log/another-service"):
            expect_logged_refusal(kdc, ensemble, ticket_login(WEB_SERVER), re.escape(WEB_SERVER))
        with checks.check("log/wrong-password"):
            expect_logged_refusal(kdc, ensemble, digest_login(WRONG_PASSWORD), "password")
        with checks.check("log/expired-ticket"):
            kinit_with_lifetime(kdc, -600)
            expect_logged_refusal(kdc, ensemble, ticket_login(), "expired")
        with checks.check("keytab/missing-for-a-while"):
            kdc.kinit(USER)
            with contextlib.ExitStack() as undo:
                undo.callback(kdc.server_keytab.rename(kdc.folder / "moved.keytab").rename, kdc.server_keytab)
                expect_disconnect(ensemble, "keytab")
            expect_login(address, ticket_login(), USER)
        with checks.check("replay-cache/full-disk"):
            (cache,) = ensemble.folder.rglob("kerberos-replays")
            with contextlib.ExitStack() as undo:
                undo.callback(cache.rename(kdc.folder / "moved-replays").replace, cache)
                cache.symlink_to("/dev/full")
                expect_disconnect(ensemble, "No space left")
            expect_login(address, ticket_login(), USER)

        with checks.check("access/name-comes-from-the-ticket"):
            for user in (HOST_USER, FOREIGN_USER):
                kdc.kinit(user)
                with WireSession(address) as session:
                    if ticket_login(authorization_id=USER).run(session) == Code.OK:
                        expect(session.sasl_names(), [user], "the client's name")


def rc4(checks: LoginChecks) -> None:
    """Replays logins with an RC4 session key, with which the member's tokens have random parts."""
    kdc = checks.kdc
    kdc.admin("setstr", SERVER, "session_enctypes", "rc4-hmac")
    kdc.kinit(USER)
    # Making a token puts the service ticket into the cache.
    ticket_login().next_token(None)
    kdc.admin("delstr", SERVER, "session_enctypes")

    with checks.ensemble(size=3) as ensemble:
        for client, login in (("mutual", ticket_login()), ("one-way", OneWayLogin())):
            with checks.check(f"replay/other-member/{client}/rc4"):
                expect_login(ensemble.members[1].address, login, USER)
                require("arcfour" in kdc.run("klist", "-e").rpartition("Etype")[2], "the session key is not RC4")
                expect_refusal(ensemble.members[2].address, RecordedLogin(login.tokens))


def own_settings(checks: LoginChecks) -> None:
    kdc = checks.kdc
    # A rotation may have changed the order in the shared keytab.
    keytab = kdc.folder / "ordered.keytab"
    kdc.admin("ktadd", "-norandkey", "-k", keytab, SERVER, WEB_SERVER)
    kerberos = replace(kdc.server_settings(), keytab=keytab, principal=None, realm=FOREIGN_REALM, remove=["realm"])

    with checks.ensemble(Settings(kerberos=kerberos)) as ensemble:
        with checks.check("settings/principal-is-the-keytab's-first"):
            kdc.kinit(USER)
            expect_login(ensemble.connect_string, ticket_login(), USER)
            expect_refusal(ensemble.connect_string, ticket_login(WEB_SERVER))
        with checks.check("settings/realm"):
            kdc.kinit(FOREIGN_USER)
            expect_login(ensemble.connect_string, ticket_login(), "client")
