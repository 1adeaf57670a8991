"""The constructor that the blocking client and the asyncio client share."""

import os
from collections.abc import Iterable

from . import _test_target
from ._events import EventHook
from ._health import ClientHealth, health_of, readiness_of
from ._runtime import Core
from ._settings import ClusterSettings, FilePath, LoginSettings, TlsSettings, make_settings, split_endpoints
from ._settings_file import choose_cluster
from ._wire import flag


class BaseClient:
    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        timeout: float | None = None,
        session_timeout: float = 10,
        discover: bool = True,
        ca_file: FilePath | None = None,
        cert_file: FilePath | None = None,
        key_file: FilePath | None = None,
        insecure_skip_tls_verify: bool = False,
        user: str | None = None,
        password: str | None = None,
        password_file: FilePath | None = None,
        login_token: str | None = None,
        token_file: FilePath | None = None,
        lineage: str | None = None,
        config_file: FilePath | None = None,
        context: str | None = None,
        on_event: EventHook | None = None,
    ) -> None:
        """Checks the settings. Nothing is sent until the first call.

        Args:
            endpoints: Members, such as ``"10.0.0.1:2379,10.0.0.2:2379"`` or a list. Without a scheme they use TLS if
                there are TLS settings. If None, the client reads ``OARLOCK_ENDPOINTS`` and the command line's variables
                for TLS, login and lineage. It falls back to the settings file, and then to ``127.0.0.1:2379``.
            timeout: The limit for one call, with all its retries. The default is 10 seconds; with it, a lock with
                ``wait=0`` and joining a pool also wait for the end of the pause after a failover or a recovery.
            session_timeout: The time after which a client that is dead or cut off loses its locks, shards and
                ephemeral keys.
            discover: Also use the members that the cluster reports.
            ca_file: The CA certificates to trust (PEM). By default, those that this machine trusts.
            cert_file: A client certificate (PEM).
            key_file: The private key of ``cert_file`` (PEM).
            insecure_skip_tls_verify: Accept any server. An attacker on the network can then read and change everything.
            user: The user to log in as, with ``password`` or ``password_file``.
            login_token: A login token (JWT), instead of a user.
            token_file: A file with a login token. Like the other files, it may be replaced while the program runs.
            lineage: The only cluster to use, as ``oarlock status`` shows it. Without it, the client stays with its
                first cluster, but follows a replacement at the given endpoints, which knows none of its locks.
                Failovers and restores keep the lineage. Another cluster causes `NotProposed` with ``WRONG_CLUSTER``.
            config_file: A settings file of the command line; by default ``OARLOCK_CONFIG``, and otherwise none.
                Arguments and variables win over it. Its TLS settings, login and lineage apply only to its endpoints.
            context: The section ``[contexts.NAME]`` of that file; by default ``OARLOCK_CONTEXT``, or the file's choice.
            on_event: A hook for metrics and tracing, which gets `CallEnded`, `SessionChanged`, `MemberChanged` and
                `ClusterChanged`. It runs in any thread, must be quick, and must not call the client. For the calls on
                keys, it sees the caller's context variables, and so its span. Its exceptions are logged.

        Raises:
            Invalid: A setting is invalid, or a file for TLS cannot be used.
        """
        tls = TlsSettings(ca_file, cert_file, key_file, flag("insecure_skip_tls_verify", insecure_skip_tls_verify))
        login = LoginSettings(user, password, password_file, login_token, token_file)
        given = ClusterSettings(None if endpoints is None else split_endpoints(endpoints), tls, login, lineage)
        cluster = choose_cluster(given, config_file, context)
        settings = make_settings(cluster, timeout, session_timeout, on_event, discover=discover)
        self._core = Core(settings, is_from_environment=not config_file and _test_target.is_from_environment(given))

    def __repr__(self) -> str:
        endpoints = ",".join(endpoint.url for endpoint in self._core.settings.endpoints)
        return f"<{type(self).__module__}.{type(self).__name__} {endpoints}{' closed' if self.closed else ''}>"

    @property
    def closed(self) -> bool:
        """True after ``close``, and at the end of ``shutdown``."""
        return self._core.is_closed

    @property
    def ready(self) -> bool:
        """The answer to a readiness probe: true once all caches, resolvers and routes have content, until shutdown.

        An outage does not change it, because all replicas would become unready at once. For alerts, use `health`.
        """
        return readiness_of(self._core)

    def health(self) -> ClientHealth:
        """Returns the session's state and each view's age. It never waits for the cluster, and needs no ``await``."""
        return health_of(self._core)

    def _must_await_shutdown(self, exc_info: tuple[object, ...]) -> bool:
        """The end of the client's block must not cut a shutdown short, unless the user has pressed Ctrl-C."""
        return os.getpid() in self._core.shutdowns and KeyboardInterrupt not in exc_info
