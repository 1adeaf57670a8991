"""The command line's settings file, and the choice between it, variables and arguments."""

import dataclasses
import os
import re
from collections.abc import Sequence
from typing import Any

from ._concurrency import logger
from ._errors import Invalid
from ._settings import (
    DEFAULT_ENDPOINT,
    ClusterSettings,
    FilePath,
    LoginSettings,
    TlsSettings,
    complete_from_variables,
    parse_endpoint,
    parse_lineage,
    split_endpoints,
    variable,
)

_PATHS = ("cacert", "cert", "cert-key", "password-file", "token-file")
_TEXTS = ("user", "password", "auth-jwt-token", "lineage")
_INSECURE = "insecure-skip-tls-verify"
_NOT_A_CONTEXT = "begin each context with a line [contexts.NAME]"
_NEEDS = (("cert", "cert-key"), ("cert-key", "cert"), ("password", "user"), ("password-file", "user"))
_EXCLUDES = (
    ("password", "password-file"),
    ("token-file", "auth-jwt-token"),
    ("user", "token-file"),
    ("user", "auth-jwt-token"),
)


def choose_cluster(given: ClusterSettings, config_file: FilePath | None, context: str | None) -> ClusterSettings:
    """Completes the arguments from the variables, and then from the settings file."""
    # The variables belong to the cluster in OARLOCK_ENDPOINTS, so no password goes to other endpoints.
    uses_variables = given.endpoints is None
    cluster = complete_from_variables(given) if uses_variables else given
    path = config_file or variable("CONFIG")
    # For the command line, /dev/null means that there is no settings file.
    if not path or os.fspath(path) == os.devnull:
        if context:
            raise Invalid(f"there is no context {context!r}, because neither config_file nor OARLOCK_CONFIG is set")
        return cluster

    try:
        listed = _SettingsFile(path).cluster_for(cluster.endpoints, context)
    except Invalid as error:
        if config_file or context or cluster.endpoints is None:
            raise
        # Release 0.4 read no file, so a program may have inherited a variable that is meant for others.
        logger.warning("OARLOCK_CONFIG is ignored: %s", error)
        return cluster
    if listed is None:
        if config_file:
            logger.warning("%s is not used, because the endpoints are those of another cluster", path)
        return cluster

    tls = _merge_tls(cluster.tls, listed.tls)
    login = _merge_login(cluster.login, listed.login, uses_variables=uses_variables)
    return ClusterSettings(listed.endpoints, tls, login, cluster.lineage or listed.lineage)


def _merge_tls(given: TlsSettings, listed: TlsSettings) -> TlsSettings:
    certificate = given if given.cert_file or given.key_file else listed
    skips_verification = given.skips_verification or (listed.skips_verification and not given.ca_file)
    return TlsSettings(given.ca_file or listed.ca_file, certificate.cert_file, certificate.key_file, skips_verification)


def _merge_login(given: LoginSettings, listed: LoginSettings, *, uses_variables: bool) -> LoginSettings:
    if given.token or given.token_file or (given.user and given.user != listed.user):
        return given
    if given.password or given.password_file:
        return dataclasses.replace(given, user=listed.user)
    if uses_variables and listed.user and (variable("PASSWORD") or variable("PASSWORD_FILE")):
        return LoginSettings(listed.user, variable("PASSWORD"), variable("PASSWORD_FILE"))
    return listed


def _narrowed(cluster: ClusterSettings, endpoints: Sequence[str] | None) -> ClusterSettings | None:
    """Returns a cluster of the file with only these endpoints, or None if one is not among its own."""
    if endpoints is None:
        return cluster
    listed = [parse_endpoint(word, cluster.default_scheme) for word in cluster.endpoints or [DEFAULT_ENDPOINT]]
    urls = []
    for word in endpoints:
        # With another scheme it is another endpoint: a password that is meant for TLS must not be sent without it.
        meanings = {parse_endpoint(word, scheme) for scheme in ("http", "https")}
        match = next((endpoint for endpoint in listed if endpoint in meanings), None)
        if match is None:
            return None
        urls.append(match.url)
    return dataclasses.replace(cluster, endpoints=urls)


class _SettingsFile:
    """A checked file. Its errors name the line, and never quote a value, which may be a secret."""

    def __init__(self, path: FilePath) -> None:
        self._path = os.path.abspath(path)
        try:
            with open(self._path, "rb") as file:
                self._text = file.read().decode().removeprefix("\ufeff")
        except OSError as error:
            raise Invalid(f"the settings file cannot be read: {error}") from None
        except UnicodeError:
            raise Invalid(f"the settings file {self._path} is not UTF-8") from None

        table = self._parse()
        contexts = table.pop("contexts", {})
        default = table.pop("context", "")
        self._unnamed = self._cluster(table, ())
        if not isinstance(contexts, dict):
            raise self._mistake(("contexts",), _NOT_A_CONTEXT)
        self._contexts = {name: self._cluster(one, ("contexts", name)) for name, one in contexts.items()}

        if not isinstance(default, str):
            raise self._mistake(("context",), f"context must be a name in quotes; {_NOT_A_CONTEXT}")
        if default and default not in self._contexts:
            raise self._mistake(("context",), self._why_missing(default))
        if default and self._unnamed != ClusterSettings():
            cause = "with a default context, the settings outside of [contexts.NAME] would never be used"
            raise self._mistake(("context",), f"{cause}; move them into a context, or remove this line")
        self._default_context = default

    def cluster_for(self, endpoints: Sequence[str] | None, context: str | None) -> ClusterSettings | None:
        """Returns the cluster that is meant, or None if the endpoints are those of another one."""
        name = context or (variable("CONTEXT") or "").strip() or self._default_context
        if name and name not in self._contexts:
            raise Invalid(f"{self._path}: {self._why_missing(name)}")
        chosen = self._contexts[name] if name else self._unnamed
        if name or chosen != ClusterSettings():
            if cluster := _narrowed(chosen, endpoints):
                return cluster
        elif endpoints is None and self._contexts:
            names = ", ".join(self._contexts)
            raise Invalid(f"{self._path}: no context is the default; set context or OARLOCK_CONTEXT to one of: {names}")
        if context:
            raise Invalid(f"{self._path}: the context {context!r} lacks an address in endpoints or OARLOCK_ENDPOINTS")
        fitting = [cluster for one in self._contexts.values() if (cluster := _narrowed(one, endpoints))]
        return fitting[0] if len(fitting) == 1 else None

    def _why_missing(self, name: str) -> str:
        advice = f"choose one of: {', '.join(self._contexts)}" if self._contexts else f"add a section [contexts.{name}]"
        return f"there is no context {name!r}; {advice}"

    def _parse(self) -> dict[str, Any]:
        # Imported late, because most programs have no file.
        import tomllib

        try:
            return tomllib.loads(self._text)
        except tomllib.TOMLDecodeError as error:
            # The parser's own words may quote a part of a value.
            place = re.search(r"at line (\d+), column \d+\)$", str(error))
        line = place[1] if place else self._text.rstrip().count("\n") + 1
        raise Invalid(f'{self._path}: line {line}: this is not TOML; write each setting once, as NAME = "TEXT"')

    def _mistake(self, keys: Sequence[str], cause: str) -> Invalid:
        """`tomllib` reports no positions. A key follows the longest beginning of the file that is valid without it."""
        import tomllib

        lines = self._text.split("\n")
        lines_before = 0
        for count in range(1, len(lines) + 1):
            try:
                value: Any = tomllib.loads("\n".join(lines[:count]) + "\n")
                for key in keys:
                    value = value[key]
                break
            except KeyError:
                lines_before = count
            except tomllib.TOMLDecodeError:
                # The beginning ends inside a value.
                pass
        return Invalid(f"{self._path}: line {lines_before + 1}: {cause}")

    def _cluster(self, table: object, section: tuple[str, ...]) -> ClusterSettings:
        if not isinstance(table, dict):
            raise self._mistake(section, _NOT_A_CONTEXT)
        values: dict[str, Any] = {}
        keys: dict[str, tuple[str, ...]] = {}
        for key, value in table.items():
            name = key.replace("_", "-")
            if name in keys:
                raise self._mistake((*section, key), f"{name} is given twice")
            keys[name] = (*section, key)
            try:
                values[name] = self._value(name, value)
            except Invalid as error:
                raise self._mistake(keys[name], error.message) from None

        for name, other in _NEEDS:
            if values.get(name) and not values.get(other):
                raise self._mistake(keys[name], f"{name} needs {other}, too")
        for name, other in _EXCLUDES:
            if values.get(name) and values.get(other):
                raise self._mistake(keys[name], f"{name} and {other} exclude each other")

        get = values.get
        tls = TlsSettings(get("cacert"), get("cert"), get("cert-key"), get(_INSECURE, False))
        user, _, password = (get("user") or "").partition(":")
        password_file = None if password else get("password-file")
        login = LoginSettings(
            user or None, password or get("password"), password_file, get("auth-jwt-token"), get("token-file")
        )
        return ClusterSettings(get("endpoints"), tls, login, get("lineage"))

    def _value(self, name: str, value: Any) -> object:
        if name == "endpoints":
            return _endpoints(value)
        if name == _INSECURE:
            if not isinstance(value, bool):
                raise Invalid(f"{name} must be true or false, without quotes")
            return value
        if name == "context":
            raise Invalid("context must come before the first [contexts.NAME]")
        if name not in _PATHS + _TEXTS:
            if isinstance(value, dict):
                raise Invalid(f"unknown section; write [contexts.{name}]")
            names = ", ".join(("endpoints", *_PATHS, *_TEXTS, _INSECURE))
            raise Invalid(f"unknown setting {name!r}; the settings are {names}")
        if not isinstance(value, str):
            raise Invalid(f"{name} must be a string in quotes")
        if name == "lineage":
            return parse_lineage(value)
        # An empty text counts as missing, as with variables.
        return self._absolute(value) if value and name in _PATHS else value or None

    def _absolute(self, word: str) -> str:
        path = os.path.expanduser(word) if word.startswith("~/") else word
        if "$" in word or path.startswith("~"):
            logger.warning("the path %r in %s is used as written; write it in full, or with ~/", word, self._path)
        return os.path.join(os.path.dirname(self._path), path)


def _endpoints(value: Any) -> list[str]:
    try:
        words = split_endpoints(value if isinstance(value, list) else [value])
        if [parse_endpoint(word, "http") for word in words]:
            return words
    except (Invalid, TypeError):
        pass
    raise Invalid('endpoints must be http:// or https:// URLs, such as ["https://10.0.0.1:2379"]')
