"""The login token that all calls and streams of a client share."""

import contextlib
import math
import threading
from collections.abc import Callable

from ._call import BACKGROUND_EXTRA_TIME
from ._concurrency import Outcome, now, random_between
from ._errors import Error, Invalid, is_temporary
from ._settings import LoginSettings, checked_token
from ._wire import Json, get_int

# The token of a client that has not logged in yet. It keeps the member from using the name in its certificate.
_PENDING = "login-pending"
# Seconds for which a refused password is not sent again. Checking one costs a member tens of milliseconds of CPU time.
_REFUSED_FOR = 1.0


class Login:
    def __init__(self, settings: LoginSettings, log_in: Callable[[Json, float], Json]) -> None:
        self._settings = settings
        self._log_in = log_in
        self._mutex = threading.RLock()
        self._renewal: Outcome[None] | None = None
        self._refused_until = 0.0
        # Seconds after which the token expires even if it is in use, and the time of the next attempt to replace it.
        self._lifetime = 0.0
        self._renew_at = math.inf
        self._logging_in_early = threading.Lock()
        self.token = _PENDING if settings.user or settings.token_file else ""
        if settings.token or settings.token_file:
            # The file may still be created before a token is needed.
            with contextlib.suppress(Invalid):
                self.token = settings.read_token()

    def token_for_call(self, run: Callable[[Callable[[], None]], None]) -> str:
        """Returns the token at once. If it is near its end, a job that replaces it is passed to `run`."""
        token = self.token
        if now() >= self._renew_at:
            self._renew_at = now() + self._lifetime / 16
            # The call must not fail because no thread can be started.
            with contextlib.suppress(RuntimeError):
                run(lambda: self._log_in_early(token))
        return token

    def renew(self, refused: str, refusal: Error, run: Callable[[Callable[[], None]], None]) -> Outcome[None]:
        """Replaces a refused token, by a job that is passed to `run`. Callers share a renewal that is under way."""
        renewal = Outcome[None]()
        with self._mutex:
            if self.token != refused:
                renewal.finish(None)
                return renewal
            # Early logins would only repeat this one.
            self._renew_at = math.inf
            if self._renewal and (not self._renewal.is_set or now() < self._refused_until):
                return self._renewal
            run(lambda: renewal.run(lambda: self._replace_token(refusal)))
            self._renewal = renewal
        return renewal

    def _log_in_early(self, old: str) -> None:
        """A busy member gets more time for this login. So a call whose token is refused meanwhile begins its own."""
        if not self._logging_in_early.acquire(blocking=False):
            return
        try:
            # A failure matters only once the token is refused, and that call then reports its own.
            with contextlib.suppress(Error):
                response = self._send_password(BACKGROUND_EXTRA_TIME)
                with self._mutex:
                    if self.token == old:
                        self._use_token(response)
        finally:
            self._logging_in_early.release()

    def _replace_token(self, refusal: Error) -> None:
        try:
            self._fetch_token(refusal)
        except Error as error:
            has_file = bool(self._settings.password_file or self._settings.token_file)
            error._awaits_new_file = has_file and not is_temporary(error)
            raise

    def _fetch_token(self, refusal: Error) -> None:
        if not self._settings.user:
            token = self._settings.read_token() if self._settings.token_file else self.token
            # Without a token, the call is just repeated. A member checks a certificate anew for each request, and
            # refuses one that coincides with a change of users or roles.
            if token and token == self.token:
                raise refusal._copy()
            self.token = token
            return
        try:
            response = self._send_password(extra_time=0)
        except Error as error:
            if not is_temporary(error):
                self._refused_until = now() + _REFUSED_FOR
            raise
        with self._mutex:
            self._use_token(response)

    def _send_password(self, extra_time: float) -> Json:
        return self._log_in({"name": self._settings.user, "password": self._settings.read_password()}, extra_time)

    def _use_token(self, response: Json) -> None:
        # The token is empty while authentication is off.
        self.token = checked_token(response.get("token") or _PENDING)
        self._lifetime = get_int(response, "oarlock-token-lifetime-ms") / 1000 or math.inf
        # The moment is random, so that clients that have started together do not log in together again.
        self._renew_at = now() + self._lifetime * random_between(0.5, 0.75)
