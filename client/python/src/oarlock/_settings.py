"""Settings of a client, from arguments and environment variables, and the files that they name."""

import inspect
import os
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from ._errors import Invalid
from ._events import EventHook
from ._wire import flag, positive_seconds

if TYPE_CHECKING:
    import ssl

FilePath: TypeAlias = str | os.PathLike[str]

DEFAULT_ENDPOINT = "127.0.0.1:2379"
_ENDPOINT = r"(?:(https?)://)?(?:\[([0-9a-f:.]+(?:%\w+)?)\]|([\w.-]+))(?::([0-9]{1,5}))?/*"


class Endpoint(NamedTuple):
    is_secure: bool
    host: str
    port: int

    @property
    def authority(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def url(self) -> str:
        return f"{'https' if self.is_secure else 'http'}://{self.authority}"


def parse_endpoint(text: str, default_scheme: str) -> Endpoint:
    invalid = Invalid(f"endpoint {text!r} is not an address such as 10.0.0.1:2379, [::1]:2379 or https://host:2379")
    match = re.fullmatch(_ENDPOINT, text, re.IGNORECASE)
    if not match:
        raise invalid
    scheme, ipv6, name, digits = match.groups()
    is_secure = (scheme or default_scheme).lower() == "https"
    port = int(digits) if digits else 2379 if not scheme else 443 if is_secure else 80
    if not 0 < port <= 65535:
        raise invalid
    try:
        # This also imports the codec now, and not in a thread that a fork may interrupt.
        host = (ipv6 or name.lower()).encode("idna").decode()
    except UnicodeError:
        raise invalid from None
    return Endpoint(is_secure, host, port)


class TlsSettings(NamedTuple):
    ca_file: FilePath | None = None
    cert_file: FilePath | None = None
    key_file: FilePath | None = None
    skips_verification: bool = False

    @property
    def files(self) -> list[FilePath]:
        return [path for path in (self.ca_file, self.cert_file, self.key_file) if path]

    def load(self) -> "ssl.SSLContext":
        # Imported late: it is slow to import, and gevent warns if that happens before its patch.
        import ssl

        try:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            if self.ca_file:
                context.load_verify_locations(self.ca_file)
            else:
                context.load_default_certs()
        except OSError as error:
            raise Invalid(f"the CA certificates in {self.ca_file} cannot be used: {error}") from None
        if self.cert_file:
            try:
                # Without a password, OpenSSL would ask for that of an encrypted key at the terminal.
                context.load_cert_chain(self.cert_file, self.key_file, password=b"")
            except OSError as error:
                files = f"the certificate in {self.cert_file} and the unencrypted key in {self.key_file}"
                raise Invalid(f"{files} cannot be used: {error}") from None
        if self.skips_verification:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        context.set_alpn_protocols(["http/1.1"])
        return context


@dataclass(frozen=True, slots=True)
class LoginSettings:
    user: str | None = None
    password: str | None = field(default=None, repr=False)
    password_file: FilePath | None = None
    token: str | None = field(default=None, repr=False)
    token_file: FilePath | None = None

    def check(self) -> None:
        for name, text in (("user", self.user), ("password", self.password), ("login_token", self.token)):
            if not isinstance(text, str | None):
                raise TypeError(f"{name} must be str, not {type(text).__name__}")
        if sum(map(bool, (self.user, self.token, self.token_file))) > 1:
            raise Invalid(
                "give only one of user, login_token and token_file "
                "(OARLOCK_USER, OARLOCK_AUTH_JWT_TOKEN and OARLOCK_TOKEN_FILE)"
            )
        passwords = sum(map(bool, (self.password, self.password_file)))
        if self.user and passwords != 1:
            # The name is left out, because people write NAME:PASSWORD as on the command line.
            raise Invalid(
                "user takes only a name, and needs either password or password_file "
                "(OARLOCK_PASSWORD or OARLOCK_PASSWORD_FILE)"
            )
        if passwords and not self.user:
            raise Invalid("a password needs a user")
        if self.token:
            self.read_token()

    def read_password(self) -> str:
        return _read_secret(self.password_file, "password") if self.password_file else self.password or ""

    def read_token(self) -> str:
        return checked_token(_read_secret(self.token_file, "token") if self.token_file else self.token or "")


def checked_token(text: str) -> str:
    token = text.strip().removeprefix("Bearer ")
    if not re.fullmatch(r"[!-~]+", token):
        raise Invalid("the login token is empty, or has characters that no token has")
    return token


def _read_secret(path: FilePath, what: str) -> str:
    try:
        with open(path, "rb") as file:
            text = file.read().decode().removeprefix("\ufeff").rstrip("\r\n")
    except OSError as error:
        raise Invalid(f"the {what} file cannot be read: {error}") from None
    except UnicodeError:
        raise Invalid(f"the {what} file {path} is not UTF-8") from None
    if not text:
        raise Invalid(f"the {what} file {path} is empty")
    return text


class Settings(NamedTuple):
    endpoints: tuple[Endpoint, ...]
    tls: TlsSettings
    login: LoginSettings
    lineage: str | None
    timeout: float
    session_timeout: float
    discover: bool
    is_timeout_default: bool
    on_event: EventHook | None


@dataclass(frozen=True, slots=True)
class ClusterSettings:
    """The way to one cluster, as far as arguments, variables or a settings file give it."""

    endpoints: Sequence[str] | None = None
    tls: TlsSettings = field(default_factory=TlsSettings)
    login: LoginSettings = field(default_factory=LoginSettings)
    lineage: str | None = None

    @property
    def default_scheme(self) -> str:
        return "https" if self.tls.files or self.tls.skips_verification else "http"


def make_settings(
    cluster: ClusterSettings,
    timeout: float | None,
    session_timeout: float,
    on_event: EventHook | None,
    *,
    discover: bool,
) -> Settings:
    tls = cluster.tls
    if bool(tls.cert_file) != bool(tls.key_file):
        raise Invalid("a client certificate needs both cert_file and key_file (OARLOCK_CERT and OARLOCK_CERT_KEY)")
    cluster.login.check()
    if on_event is not None and (not callable(on_event) or inspect.iscoroutinefunction(on_event)):
        raise TypeError(f"on_event must be a plain function, not {on_event!r}")
    words = [DEFAULT_ENDPOINT] if cluster.endpoints is None else cluster.endpoints
    parsed = tuple(dict.fromkeys(parse_endpoint(word, cluster.default_scheme) for word in words))
    if not parsed:
        raise Invalid("endpoints is empty; leave it out to use OARLOCK_ENDPOINTS")
    if any(endpoint.is_secure for endpoint in parsed):
        tls.load()
    return Settings(
        endpoints=parsed,
        tls=tls,
        login=cluster.login,
        lineage=parse_lineage(cluster.lineage),
        timeout=10 if timeout is None else positive_seconds("timeout", timeout),
        session_timeout=positive_seconds("session_timeout", session_timeout),
        discover=flag("discover", discover),
        is_timeout_default=timeout is None,
        on_event=on_event,
    )


def parse_lineage(text: str | None) -> str | None:
    if not isinstance(text, str | None):
        raise TypeError(f"lineage must be str, not {type(text).__name__}")
    if text and not re.fullmatch("[0-9a-fA-F]{32}", text.strip()):
        raise Invalid("lineage must have 32 hexadecimal digits, as `oarlock status -o json` shows it")
    return text.strip().lower() if text else None


def complete_from_variables(given: ClusterSettings) -> ClusterSettings:
    endpoints = split_endpoints(variable("ENDPOINTS") or "") or None
    lineage = given.lineage or variable("LINEAGE")
    return ClusterSettings(endpoints, _complete_tls(given.tls), _complete_login(given.login), lineage)


def split_endpoints(endpoints: str | Iterable[str]) -> list[str]:
    texts = [endpoints] if isinstance(endpoints, str | bytes) else list(endpoints)
    for text in texts:
        if not isinstance(text, str):
            raise TypeError(f'an endpoint must be a str such as "10.0.0.1:2379", not {type(text).__name__}')
        # This comes before the split: a password may contain a comma, and a later error would show its first part.
        if "@" in text:
            raise Invalid("an endpoint cannot contain a login; use the settings user and password")
    return " ".join(texts).replace(",", " ").split()


def variable(name: str) -> str | None:
    value = os.environ.get(f"OARLOCK_{name}", "")
    return value if value.strip() else None


def _complete_tls(given: TlsSettings) -> TlsSettings:
    has_certificate = given.cert_file or given.key_file
    insecure = (variable("INSECURE_SKIP_TLS_VERIFY") or "no").strip().lower()
    is_insecure = insecure not in ("0", "f", "false", "n", "no", "off") and not given.ca_file
    return TlsSettings(
        given.ca_file or variable("CACERT"),
        given.cert_file if has_certificate else variable("CERT"),
        given.key_file if has_certificate else variable("CERT_KEY"),
        given.skips_verification or is_insecure,
    )


def _complete_login(given: LoginSettings) -> LoginSettings:
    has_password = given.password or given.password_file
    if given.token or given.token_file or (given.user and has_password):
        return given
    user, _, password = (variable("USER") or "").partition(":")
    if has_password:
        return LoginSettings(user, given.password, given.password_file)
    if given.user and given.user != user:
        user, password = given.user, ""
    token = None if given.user else variable("AUTH_JWT_TOKEN")
    token_file = None if given.user else variable("TOKEN_FILE")
    if not user:
        return LoginSettings(token=token, token_file=token_file)
    if password:
        return LoginSettings(user, password, None, token, token_file)
    return LoginSettings(user, variable("PASSWORD"), variable("PASSWORD_FILE"), token, token_file)
