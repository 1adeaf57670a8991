"""Checks logins by Kerberos, and mandatory SASL, on ZooKeeper or on Oarlock. Needs ../python/requirements.txt.

Prints `ok NAME` or `FAIL NAME: why` for each check, and finally `1..N` with their number.
"""

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))

import oarlock_logins
from kdc import FOREIGN_HOST_USER, FOREIGN_REALM, FOREIGN_USER, HOST_USER, REALM, SERVER, USER, USERS, WEB_SERVER, Kdc
from login_clients import (
    DIGEST_USER,
    PASSWORD,
    WRONG_PASSWORD,
    JavaLogins,
    LoginChecks,
    OneWayLogin,
    RecordedLogin,
    code_of,
    digest_login,
    expect,
    expect_login,
    expect_refusal,
    kinit_with_lifetime,
    require,
    ticket_login,
)
from servers import KINDS, Ensemble, Settings, exit_on_signals
from wire_session import Code, WireSession

BOTH_PARTS = ("host", "realm")
RULES = rf"RULE:[2:$1@$0](kafka@{REALM})s/.*/broker/ RULE:[1:$1@$0](.*@{FOREIGN_REALM})s/(\w+)@.*/guest-$1/ DEFAULT"
# The parts that are removed, the rules, and the names that USERS then get. A name that matches no rule stays complete.
NAME_CASES = {
    "unchanged": ((), None, USERS),
    "without-host": (("host",), None, (USER, f"kafka@{REALM}", FOREIGN_USER, FOREIGN_HOST_USER)),
    "without-realm": (("realm",), None, ("client", "kafka/host1.test", FOREIGN_USER, FOREIGN_HOST_USER)),
    "without-both": (BOTH_PARTS, None, ("client", "kafka", FOREIGN_USER, FOREIGN_HOST_USER)),
    "rules": ((), RULES, (USER, f"broker/host1.test@{REALM}", f"guest-{FOREIGN_USER}", FOREIGN_HOST_USER)),
    "rules-without-both": (BOTH_PARTS, RULES, ("client", "broker", "guest-client", FOREIGN_HOST_USER)),
}


@contextlib.contextmanager
def logged_in(checks: LoginChecks, address: str, user: str) -> Iterator[WireSession]:
    checks.kdc.kinit(user)
    with WireSession(address) as session:
        expect(ticket_login().run(session), Code.OK, f"the login of {user}")
        yield session


def kazoo(checks: LoginChecks) -> None:
    command = [sys.executable, str(HERE.parent / "python/kazoo_tests.py"), checks.kind, str(checks.programs), "--kerberos"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as tests:
        try:
            lines = tests.communicate()[0].splitlines()
        finally:
            # SIGTERM lets the tests stop their servers.
            tests.terminate()
    results = [line for line in lines if line.startswith(("ok ", "FAIL "))]
    require(results and f"1..{len(results)}" in lines, "kazoo's tests have ended early")
    for result in results:
        checks.report(result)


def names(checks: LoginChecks) -> None:
    for case, (remove, rules, expected) in NAME_CASES.items():
        kerberos = replace(checks.kdc.server_settings(), remove=remove, rules=rules)
        with checks.ensemble(Settings(kerberos=kerberos)) as ensemble:
            with checks.check(f"names/{case}"):
                for user, name in zip(USERS, expected, strict=True):
                    checks.kdc.kinit(user)
                    expect_login(ensemble.connect_string, ticket_login(), name)
            if checks.java:
                with checks.check(f"names/{case}/java"):
                    for user, name in zip(USERS, expected, strict=True):
                        expect(checks.java.log_in(ensemble.connect_string, user), f"sasl:{name}", user)


def tickets(checks: LoginChecks) -> None:
    """Checks that share three members, on which USER has the name `client`, and HOST_USER is a super user."""
    kerberos = replace(checks.kdc.server_settings(), remove=BOTH_PARTS)
    with checks.ensemble(Settings(kerberos=kerberos, sasl_super_users=("nobody", "kafka")), size=3) as ensemble:
        address = ensemble.members[1].address
        access(checks, address)
        wrong_tickets(checks, address)
        rotation(checks, address)
        replays(checks, ensemble)


def access(checks: LoginChecks, address: str) -> None:
    with checks.check("access/no-login"), WireSession(address) as session:
        session.create("/private", "sasl:client")
        expect(code_of(session.data, "/private"), Code.NO_AUTH, "a read")

    cases = {
        "owner": (USER, Code.OK),
        "super-user": (HOST_USER, Code.OK),
        "owner's-name-in-foreign-realm": (FOREIGN_USER, Code.NO_AUTH),
        "super-user's-name-in-foreign-realm": (FOREIGN_HOST_USER, Code.NO_AUTH),
    }
    for case, (user, code) in cases.items():
        with checks.check(f"access/{case}"), logged_in(checks, address, user) as session:
            expect(code_of(session.data, "/private"), code, "a read")
            expect(code_of(session.create, f"/private/{case}"), code, "a write")

    with checks.check("access/unfinished-login"), WireSession(address) as session:
        checks.kdc.kinit(USER)
        session.sasl(ticket_login().next_token(None) or b"")
        expect(code_of(session.data, "/private"), Code.NO_AUTH, "a read")


def wrong_tickets(checks: LoginChecks, address: str) -> None:
    with checks.check("ticket/expired"):
        # The first login shows that nothing but the lifetime makes the second one fail.
        kinit_with_lifetime(checks.kdc, 600)
        expect_login(address, ticket_login(), "client")
        kinit_with_lifetime(checks.kdc, -600)
        expect_refusal(address, ticket_login())

    checks.kdc.kinit(USER)
    with checks.check("ticket/for-another-service-in-the-keytab"):
        expect_refusal(address, ticket_login(WEB_SERVER))
    with checks.check("ticket/truncated"):
        token = ticket_login().next_token(None) or b""
        expect_refusal(address, RecordedLogin([token[:-20]]))


def rotation(checks: LoginChecks, address: str) -> None:
    kdc = checks.kdc
    with logged_in(checks, address, USER) as old_session:
        old_tickets = kdc.ticket_cache.read_bytes()

        with checks.check("rotation/new-key"):
            new_keytab = Path(shutil.copy(kdc.server_keytab, kdc.folder / "new.keytab"))
            kdc.admin("ktadd", "-k", new_keytab, SERVER)
            kdc.kinit(USER)
            try:
                expect_refusal(address, ticket_login())
            finally:
                new_keytab.replace(kdc.server_keytab)
            expect_login(address, ticket_login(), "client")

        kdc.ticket_cache.write_bytes(old_tickets)
        with checks.check("rotation/old-key-works-until-it-is-removed"):
            expect_login(address, ticket_login(), "client")
            kdc.admin("ktremove", "-k", kdc.server_keytab, SERVER, "old")
            expect_refusal(address, ticket_login())
        with checks.check("rotation/session-stays"):
            expect(code_of(old_session.data, "/private"), Code.OK, "a read")


def key_versions(checks: LoginChecks) -> None:
    """Logs in with a keytab whose keys are right, but have another version than in the KDC."""
    kdc = checks.kdc
    keytab = kdc.folder / "versions.keytab"
    kdc.admin("ktadd", "-norandkey", "-k", keytab, SERVER, WEB_SERVER)
    for principal in (SERVER, WEB_SERVER):
        kdc.admin("modprinc", "-kvno", "77", principal)
    kdc.kinit(USER)

    with checks.ensemble(Settings(kerberos=replace(kdc.server_settings(), keytab=keytab))) as ensemble:
        with checks.check("key-version/differs"):
            expect_login(ensemble.connect_string, ticket_login(), USER)
        with checks.check("key-version/differs-for-another-service"):
            expect_refusal(ensemble.connect_string, ticket_login(WEB_SERVER))
    # Later parts use the shared keytab.
    kdc.admin("ktadd", "-norandkey", "-k", kdc.server_keytab, SERVER, WEB_SERVER)


def replays(checks: LoginChecks, ensemble: Ensemble) -> None:
    """Sends all tokens of a successful login again. All members have the same principal."""
    first = ensemble.members[1]
    checks.kdc.kinit(USER)
    for case, number in (("same-member", 1), ("other-member", 2), ("restarted-member", 1)):
        # Each case has new recordings, so that no earlier replay is the reason for a refusal.
        recordings = {}
        for client, login in (("mutual", ticket_login()), ("one-way", OneWayLogin())):
            expect_login(first.address, login, "client")
            recordings[client] = login.tokens
        if checks.java:
            recordings["java"] = checks.java.record(first.port, "client")
        if case == "restarted-member":
            ensemble.kill(number)
            ensemble.restart(number)

        address = ensemble.members[number].address
        for client, tokens in recordings.items():
            with checks.check(f"replay/{case}/{client}"), WireSession(address) as session:
                code = RecordedLogin(tokens).run(session)
                if code == Code.OK:
                    expect(session.sasl_names(), [], f"the client's name after {len(tokens)} tokens")
                expect(code, Code.AUTH_FAILED, "the login")
                expect_login(address, OneWayLogin(), "client")


def policy(checks: LoginChecks, case: str, settings: Settings) -> None:
    """Checks a right login, a wrong one and none, with the mechanism that `settings` offers."""
    checks.kdc.kinit(USER)
    is_digest = bool(settings.sasl_users)
    name = DIGEST_USER if is_digest else USER
    with checks.ensemble(settings) as ensemble:
        address = ensemble.connect_string
        with checks.check(f"{case}/login"), WireSession(address) as session:
            expect((digest_login(PASSWORD) if is_digest else ticket_login()).run(session), Code.OK, "the login")
            session.data(session.create("/private", f"sasl:{name}"))

        with checks.check(f"{case}/failed-login"):
            wrong = digest_login(WRONG_PASSWORD) if is_digest else ticket_login(WEB_SERVER)
            if settings.require_sasl:
                expect_refusal(address, wrong, Code.LOGIN_REQUIRED)
            else:
                with WireSession(address) as session:
                    expect(wrong.run(session), Code.OK, "the login")
                    expect(code_of(session.create, "/open"), Code.OK, "a write that anybody may make")
                    expect(code_of(session.data, "/private"), Code.NO_AUTH, "a read")

        if settings.require_sasl:
            without_login(checks, case, ensemble)
        if settings.require_sasl and checks.java:
            with checks.check(f"{case}/java"):
                expect(checks.java.log_in(address, PASSWORD if is_digest else USER), f"sasl:{name}", "a login")
                expect(checks.java.log_in(address, None), "SESSIONCLOSEDREQUIRESASLAUTH", "no login")
                # The client reports whichever it notices first: the refusal, or the end of the connection.
                error = checks.java.log_in(address, WRONG_PASSWORD if is_digest else USER, WEB_SERVER)
                require(error in ("AUTHFAILED", "CONNECTIONLOSS"), f"a wrong login gives {error}")


def without_login(checks: LoginChecks, case: str, ensemble: Ensemble) -> None:
    with checks.check(f"{case}/no-login"), WireSession(ensemble.connect_string) as session:
        expect(code_of(session.data, "/"), Code.LOGIN_REQUIRED, "a read")
        require(session.is_closed(), "the connection stays open")
    with checks.check(f"{case}/login-by-another-scheme"), WireSession(ensemble.connect_string) as session:
        session.log_in_by_digest("super", ensemble.settings.super_password)
        expect(code_of(session.create, "/open"), Code.LOGIN_REQUIRED, "a write")


def mandatory(checks: LoginChecks) -> None:
    policy(checks, "mandatory/kerberos", Settings(require_sasl=True))
    policy(checks, "mandatory/digest-md5", Settings(require_sasl=True, sasl_users={DIGEST_USER: PASSWORD}))


def allow_failed(checks: LoginChecks) -> None:
    policy(checks, "allow-failed/kerberos", Settings(allow_failed_sasl=True))
    policy(checks, "allow-failed/digest-md5", Settings(allow_failed_sasl=True, sasl_users={DIGEST_USER: PASSWORD}))
    policy(checks, "allow-failed/but-mandatory", Settings(allow_failed_sasl=True, require_sasl=True))


def parts(kind: str, quick: bool) -> list[Callable[[LoginChecks], None]]:
    selected: list[Callable[[LoginChecks], None]] = [tickets, mandatory, key_versions]
    if not quick:
        selected += [kazoo, names, allow_failed]
    if kind == "oarlock":
        selected += [oarlock_logins.libraries, oarlock_logins.keytabs, oarlock_logins.failures]
    if kind == "oarlock" and not quick:
        selected += [oarlock_logins.own_settings, oarlock_logins.rc4]
    return selected


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kind", choices=KINDS)
    parser.add_argument("programs", type=Path, metavar="BIN", help="the folder of oarlockd")
    parser.add_argument("--quick", action="store_true", help="only the short parts, without Java")
    parser.add_argument("--only", action="append", choices=[part.__name__ for part in parts("oarlock", quick=False)])
    arguments = parser.parse_args()
    exit_on_signals()

    with Kdc() as kdc, contextlib.ExitStack() as resources:
        os.environ.update(kdc.environment)
        java = None if arguments.quick else resources.enter_context(contextlib.closing(JavaLogins(kdc)))
        checks = LoginChecks(arguments.kind, arguments.programs.resolve(), kdc, java)
        for part in parts(arguments.kind, arguments.quick):
            if not arguments.only or part.__name__ in arguments.only:
                part(checks)
    print(f"1..{checks.count}")
    return int(checks.has_failed or checks.count == 0)


if __name__ == "__main__":
    sys.exit(main())
