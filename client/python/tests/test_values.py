"""The parts without I/O: settings, errors, records, and the rules for attempts and members."""

import inspect
import itertools
import os
import pickle
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import oarlock
import oarlock.aio
from oarlock import _errors, _registry, _requests
from oarlock._attempts import WriteAttempts
from oarlock._concurrency import RetryLog
from oarlock._login import Login
from oarlock._members import Choice, Members
from oarlock._settings import LoginSettings, Settings, parse_endpoint
from oarlock._wire import get_bytes, prefix_range


def settings(variables: dict[str, str], *arguments: Any, **keywords: Any) -> Settings:
    with mock.patch.dict(os.environ, {f"OARLOCK_{name}": value for name, value in variables.items()}, clear=True):
        return oarlock.Client(*arguments, **keywords)._core.settings


class SettingsTest(unittest.TestCase):
    def test_endpoints_as_people_write_them(self) -> None:
        parsed = settings({}, [" a:1, HTTP://B:2/\n[::1]:3", "a:1", "c", "https://d"]).endpoints
        expected = ["http://a:1", "http://b:2", "http://[::1]:3", "http://c:2379", "https://d:443"]
        self.assertEqual([endpoint.url for endpoint in parsed], expected)
        self.assertEqual(settings({}, "a:1", insecure_skip_tls_verify=True).endpoints[0].url, "https://a:1")
        self.assertEqual(settings({"ENDPOINTS": " "}).endpoints[0].url, "http://127.0.0.1:2379")

    def test_bad_settings_name_their_cause(self) -> None:
        cases: list[tuple[dict[str, Any], str]] = [
            ({"endpoints": ""}, "empty"),
            ({"endpoints": "a:70000"}, "a:70000"),
            ({"endpoints": "::1:2379"}, r"\[::1\]"),
            ({"endpoints": "ftp://a:1"}, "ftp"),
            ({"endpoints": "http://a:1/v3"}, "v3"),
            ({"endpoints": "http://app:hunter2@a:1"}, "login"),
            ({"endpoints": "app:hunter2,x@a:1"}, "login"),
            ({"user": "app:hunter2"}, "only a name"),
            ({"timeout": 0}, "timeout"),
            ({"session_timeout": float("nan")}, "session_timeout"),
            ({"cert_file": "a.pem"}, "key_file.*OARLOCK_CERT_KEY"),
            ({"ca_file": "/missing/ca.pem"}, "/missing/ca.pem"),
            ({"user": "app"}, "password"),
            ({"password": "hunter2"}, "user"),
            ({"user": "app", "password": "hunter2", "token_file": "t"}, "only one"),
            ({"login_token": "hunter2\r\nHost: b"}, "characters"),
        ]
        for keywords, cause in cases:
            with self.subTest(keywords), self.assertRaisesRegex(oarlock.Invalid, cause) as raised:
                settings({}, **keywords)
            self.assertNotIn("hunter2", str(raised.exception))

    def test_settings_of_another_type_are_refused(self) -> None:
        cases: list[dict[str, Any]] = [
            {"insecure_skip_tls_verify": "false"},
            {"discover": "no"},
            {"timeout": True},
            {"endpoints": [("a", 1)]},
            {"password": b"hunter2"},
        ]
        for keywords in cases:
            with self.subTest(keywords), self.assertRaisesRegex(TypeError, f"{next(iter(keywords))}?\\b.* must be"):
                settings({}, **keywords)

    def test_variables_apply_only_to_their_own_endpoints(self) -> None:
        variables = {"ENDPOINTS": "a:1", "USER": "app:hunter2:x", "TOKEN": "17"}
        self.assertEqual(settings(variables).login, LoginSettings("app", "hunter2:x"))
        self.assertNotIn("hunter2", repr(settings(variables)))
        self.assertEqual(settings(variables, "b:1").login, LoginSettings())
        self.assertEqual(settings(variables, token_file="t").login, LoginSettings(token_file="t"))
        self.assertEqual(settings({"USER": "app", "PASSWORD_FILE": "p"}).login, LoginSettings("app", None, "p"))

    def test_secret_files_may_come_from_any_editor(self) -> None:
        path = Path(self.enterContext(tempfile.TemporaryDirectory())) / "secret"
        path.write_bytes(b"\xef\xbb\xbfBearer a.b \r\n")
        self.assertEqual(LoginSettings(token_file=path).read_token(), "a.b")
        self.assertEqual(LoginSettings(password_file=path).read_password(), "Bearer a.b ")
        path.write_bytes(b"\n")
        self.assertRaisesRegex(oarlock.Invalid, "empty", LoginSettings(token_file=path).read_token)


def server_error(code: str, certainty: str, **details: object) -> oarlock.Error:
    return _errors.from_details({"code": code, "certainty": certainty, "message": "why", **details})


class ErrorTest(unittest.TestCase):
    def test_certainty_decides_the_class(self) -> None:
        for code, certainty, expected in (
            ("NO_LEADER", "NOT_PROPOSED", oarlock.NotProposed),
            ("TOO_LARGE", "NOT_PROPOSED", oarlock.Invalid),
            ("FENCED", "REJECTED", oarlock.Fenced),
            ("TIMED_OUT", "UNKNOWN", oarlock.Unknown),
            ("FENCED", "A_LATER_CERTAINTY", oarlock.Unknown),
        ):
            self.assertIs(type(server_error(code, certainty)), expected)

    def test_plain_http_to_a_member_with_tls_names_tls(self) -> None:
        self.assertIn("TLS", _requests._response_error("http://a:1", 400, {}).message)

    def test_attempt_does_not_show_its_token(self) -> None:
        self.assertNotIn("hunter2", repr(_requests.Attempt(Choice(parse_endpoint("a", "http")), "hunter2", 0)))

    def test_repeated_warning_is_logged_once_a_minute(self) -> None:
        log = RetryLog()
        with self.assertLogs("oarlock") as logs:
            for time, name in ((0, "a"), (1, "a"), (2, "b"), (61, "a")):
                with mock.patch("oarlock._concurrency.now", return_value=time):
                    log.write("cannot release %s", name)
        self.assertEqual([line[-1] for line in logs.output], ["a", "b", "a"])

    def test_refused_certificate_is_sent_again_but_no_refused_token(self) -> None:
        refusal = server_error("PERMISSION_DENIED", "REJECTED", needs_login=True)
        Login(LoginSettings(), lambda *_: {}).renew("", refusal, lambda job: job()).result()
        renewal = Login(LoginSettings(token="a.b"), lambda *_: {}).renew("a.b", refusal, lambda job: job())
        self.assertRaises(oarlock.Rejected, renewal.result)

    def test_errors_and_guards_survive_pickling(self) -> None:
        compacted = server_error("COMPACTED", "REJECTED", oldest_revision="7")
        for error in (compacted, oarlock.NotHeld("report", "expired"), oarlock.Closed("closed")):
            copy = pickle.loads(pickle.dumps(error))
            self.assertEqual((type(copy), str(copy), vars(copy)), (type(error), str(error), vars(error)))
        self.assertEqual(pickle.loads(pickle.dumps(compacted)).oldest_revision, 7)
        guard = oarlock.Guard("shard", "7", 2**63 + 1, "carts")
        self.assertEqual(pickle.loads(pickle.dumps(guard)), guard)


class AttemptsTest(unittest.TestCase):
    def test_deadline_moves_only_after_every_copy_was_refused(self) -> None:
        attempts = WriteAttempts()
        self.assertEqual(attempts.begin_copy(100, 1), 6100)
        attempts.copy_failed(oarlock.NotProposed(""))
        self.assertEqual(attempts.begin_copy(200, 1), 6200)
        attempts.copy_failed(oarlock.Unknown(""))
        self.assertEqual(attempts.begin_copy(300, 1), 6200)
        self.assertEqual(WriteAttempts().begin_copy(0, 1), 0)

    def test_unknown_outcome_names_both_causes(self) -> None:
        attempts = WriteAttempts()
        for error in (oarlock.Unknown("a is silent"), oarlock.NotProposed("b has no leader")):
            attempts.begin_copy(1, 1)
            attempts.copy_failed(error)
        self.assertRegex(attempts.final_error(error).message, "may have happened.*a is silent.*b has no leader")

    def test_nothing_happened_only_if_every_copy_was_refused_or_the_outcome_is_stored(self) -> None:
        unknown = server_error("TIMED_OUT", "UNKNOWN")
        stored = server_error("KEY_EXISTS", "REJECTED")
        others = (server_error("NO_LEADER", "NOT_PROPOSED"), server_error("PERMISSION_DENIED", "REJECTED"))
        for errors in itertools.product((unknown, stored, *others), repeat=3):
            attempts = WriteAttempts()
            for error in errors:
                attempts.begin_copy(1, 1)
                attempts.copy_failed(error)
            is_unknown = isinstance(attempts.final_error(errors[-1]), oarlock.Unknown)
            self.assertEqual(is_unknown, unknown in errors and errors[-1] is not stored)


class MembersTest(unittest.TestCase):
    def members(self, given: str, **sites: str) -> Members:
        members = Members([parse_endpoint(given, "http")])
        members.learn({"members": [{"client_urls": [f"http://{host}:1"], "site": sites[host]} for host in sites]})
        return members

    def test_other_sites_come_last(self) -> None:
        members = self.members("a:1", far="west", a="east", b="east")
        hosts = []
        for _ in range(3):
            choice = members.current
            self.assertTrue(members.failed(choice, was_reached=True))
            self.assertFalse(members.failed(choice, was_reached=True))
            hosts.append(members.current.endpoint.host)
        self.assertEqual(hosts, ["b", "far", "b"])

    def test_member_that_is_cut_off_comes_after_slow_ones(self) -> None:
        members = self.members("cut:1", cut="", b="", c="")
        hosts = []
        with mock.patch("oarlock._members.now", itertools.count().__next__):
            for _ in range(5):
                members.succeeded(members.current.endpoint)
                members.failed(members.current, was_reached=True)
                hosts.append(members.current.endpoint.host)
        self.assertEqual(hosts, ["b", "c", "b", "c", "b"])
        members.failed(members.current, was_reached=True)
        self.assertEqual(members.current.endpoint.host, "cut")

    def test_given_endpoint_follows_each_discovered_one_that_is_not_reached(self) -> None:
        members = self.members("balancer:1", a="", b="", c="")
        hosts = []
        for _ in range(6):
            members.failed(members.current, was_reached=False)
            hosts.append(members.current.endpoint.host)
        self.assertEqual(hosts, ["a", "balancer", "b", "balancer", "c", "balancer"])

    def test_only_a_given_endpoint_at_another_site_needs_surveys(self) -> None:
        members = self.members("a:1", a="east", b="east", far="west")
        members.has_several_sites = True
        for host, expected in (("a", False), ("b", False), ("far", True)):
            members.move_to(Choice(parse_endpoint(f"{host}:1", "http")))
            self.assertEqual(members.may_miss_failover(), expected, host)

    def test_client_with_tls_learns_no_plain_endpoint(self) -> None:
        self.assertEqual([endpoint.url for endpoint in self.members("https://a:1", b="").known], ["https://a:1"])


class RecordTest(unittest.TestCase):
    def test_ends_of_prefixes(self) -> None:
        for prefix, end in ((b"a", b"b"), (b"a\xff", b"b"), (b"\xff", b"\0"), (b"", b"\0")):
            self.assertEqual(get_bytes(prefix_range(prefix), "range_end"), end)

    def test_instance_has_the_record_of_the_other_clients(self) -> None:
        instance = oarlock.Instance("web-1", "10.0.0.7", 8080)
        value = _registry.encode_instance(instance)
        self.assertEqual(value, b'{"address":"10.0.0.7","port":8080,"weight":100,"health":"passing"}')
        key = b"/oarlock/services/web/web-1"
        self.assertEqual(_registry.parse_instance(oarlock.Record(key, value)), instance)
        for foreign in (b"", b"[]", b"\xff", b'{"address":1}', b'{"address":"a","ports":[1]}', b"[" * 100_000):
            self.assertIsNone(_registry.parse_instance(oarlock.Record(key, foreign)))
        for address in ("10.0.0.7:80", "10.0.0", "[::1]", ""):
            self.assertRaises(oarlock.Invalid, _registry.encode_instance, oarlock.Instance("a", address))

    def test_conditions_cannot_be_chained(self) -> None:
        with self.assertRaises(TypeError):
            _ = 0 < oarlock.Version("a") < 5  # type: ignore[operator, unused-ignore]

    def test_both_clients_take_the_same_arguments(self) -> None:
        def arguments(function: Any) -> list[tuple[str, object]]:
            parameters = inspect.signature(function).parameters.values()
            return [(parameter.name, parameter.default) for parameter in parameters if parameter.name != "cancel"]

        for name, function in inspect.getmembers(oarlock.Client, inspect.isfunction):
            if not name.startswith("_"):
                self.assertEqual(arguments(getattr(oarlock.aio.Client, name)), arguments(function), name)
