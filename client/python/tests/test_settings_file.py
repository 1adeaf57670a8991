"""The settings file, and its rank below variables and arguments."""

import os
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import oarlock
from oarlock._settings import LoginSettings, Settings, TlsSettings

from .test_values import settings

LINEAGE = "ab" * 16
FILE = f"""\ufeffcontext = 'prod'
[contexts.prod]
endpoints = [
  'p1:1',
  'p2:1',
]
cacert = 'ca.crt'
user = 'admin:hunter2'
lineage = '{LINEAGE.upper()}'
[contexts.test]
endpoints = 't1:1, t2:1'
token_file = '~/token'
""".replace("\n", "\r\n")


class SettingsFileTest(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.path = self.folder / "client.toml"
        self.path.write_bytes(FILE.encode())
        self.enterContext(mock.patch.object(TlsSettings, "load"))

    def chosen(self, variables: dict[str, str], **keywords: Any) -> Settings:
        return settings({"CONFIG": str(self.path), **variables}, **keywords)

    def test_login_of_the_file_goes_only_to_its_endpoints(self) -> None:
        cases: list[tuple[dict[str, str], dict[str, Any], str, str | None]] = [
            ({}, {}, "https://p1:1 https://p2:1", "admin"),
            ({"ENDPOINTS": "https://P2:1/"}, {}, "https://p2:1", "admin"),
            ({"ENDPOINTS": "other:1"}, {"endpoints": "p2:1"}, "https://p2:1", "admin"),
            ({"ENDPOINTS": "other:1"}, {}, "http://other:1", None),
            ({}, {"endpoints": "p1:1,other:1"}, "http://p1:1 http://other:1", None),
            ({}, {"endpoints": "http://p1:1"}, "http://p1:1", None),
            ({}, {"endpoints": "t1:1"}, "http://t1:1", None),
            ({"CONTEXT": "test"}, {}, "http://t1:1 http://t2:1", None),
            ({"CONTEXT": "test"}, {"context": "prod"}, "https://p1:1 https://p2:1", "admin"),
        ]
        for variables, keywords, urls, user in cases:
            with self.subTest(variables=variables, keywords=keywords):
                chosen = self.chosen(variables, **keywords)
                self.assertEqual(" ".join(endpoint.url for endpoint in chosen.endpoints), urls)
                extras = (LINEAGE, str(self.folder / "ca.crt")) if user else (None, None)
                self.assertEqual((chosen.login.user, chosen.lineage, chosen.tls.ca_file), (user, *extras))

    def test_arguments_win_over_variables_and_those_over_the_file(self) -> None:
        variables = {"USER": "app:x", "LINEAGE": "1" * 32, "CACERT": "/ca"}
        chosen = self.chosen(variables)
        self.assertEqual(
            (chosen.login, chosen.lineage, chosen.tls.ca_file), (LoginSettings("app", "x"), "1" * 32, "/ca")
        )
        self.assertEqual(self.chosen(variables, lineage="2" * 32).lineage, "2" * 32)
        self.assertEqual(self.chosen({"PASSWORD": "new"}).login, LoginSettings("admin", "new"))
        self.assertEqual(self.chosen({"CONTEXT": "test"}).login.token_file, settings_home() + "/token")

    def test_file_is_read_only_if_it_is_named(self) -> None:
        self.assertEqual(settings({"CONFIG": os.devnull}).endpoints[0].host, "127.0.0.1")
        self.assertEqual(settings({"CONFIG": "/missing"}, config_file=self.path).endpoints[0].host, "p1")
        self.assertRaisesRegex(oarlock.Invalid, "/missing", settings, {"CONFIG": "/missing"})
        self.assertRaisesRegex(oarlock.Invalid, "/missing", settings, {}, "a:1", config_file="/missing")
        self.assertRaisesRegex(oarlock.Invalid, "one of: prod, test", self.chosen, {"CONTEXT": "prd"})
        self.assertRaisesRegex(oarlock.Invalid, "lacks", self.chosen, {}, context="prod", endpoints="t1:1")
        with self.assertLogs("oarlock"):
            self.assertEqual(settings({"CONFIG": "/missing", "ENDPOINTS": "a:1"}).endpoints[0].host, "a")

    def test_mistake_is_named_with_its_line_and_without_secrets(self) -> None:
        for text, expected in (
            ("user = 'a'\npassword = hunter2", "line 2: "),
            ("user = 'a'\npassword = 'hunter2", "line 2: "),
            ("user = 'a'\r\npassword = 2222", "line 2: password must be a string"),
            ("\nendpoint = 'a:1'", "line 2: unknown setting 'endpoint'"),
            ("endpoints = []", "line 1: endpoints must be"),
            ("\nendpoints = [\n'a:1',\n2]", "line 2: endpoints must be"),
            ("endpoints = 'ftp://a:hunter2'", "line 1: endpoints must be"),
            ("insecure-skip-tls-verify = 'false'", "line 1: insecure-skip-tls-verify must be true or false"),
            ("[contexts.a]\n\ncert = 'c'", "line 3: cert needs cert-key"),
            ("password = 'hunter2'", "line 1: password needs user"),
            ("token-file = 't'\nuser = 'a:hunter2'", "line 2: user and token-file"),
            ("token-file = 't'\ntoken_file = 'u'", "line 2: token-file is given twice"),
            ("lineage = 'abc'", "line 1: lineage must have"),
            ("\n[prod]\nuser = 'a'", "line 2: unknown section"),
            ("[context.prod]\nuser = 'a'", "line 1: .*begin each context with"),
            ("[contexts]\nuser = 'a'", "line 2: begin each context with"),
            ("[contexts.a]\ncontext = 'a'", "line 2: context must come before"),
            ("context = 'b'\n[contexts.a]", "line 1: there is no context 'b'"),
            ("user = 'me'\ncontext = 'a'\n[contexts.a]", "line 2: with a default context"),
            ("[contexts.a]\n[contexts.b]", "no context is the default"),
        ):
            self.path.write_bytes(text.encode())
            with self.subTest(text), self.assertRaisesRegex(oarlock.Invalid, f"client.toml: {expected}") as raised:
                self.chosen({})
            self.assertNotRegex(raised.exception.message.partition("client.toml")[2], "hunter2|2222")


def settings_home() -> str:
    with mock.patch.dict(os.environ, clear=True):
        return os.path.expanduser("~")
