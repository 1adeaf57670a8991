"""One request on a connection: its encoding, and the meaning of its response."""

import json
from dataclasses import dataclass, field

from ._concurrency import Signal, now, raise_if_interrupt
from ._errors import Error, Invalid, NotProposed, Unknown, from_status
from ._http import Connection, ProtocolError
from ._members import Choice
from ._settings import Endpoint
from ._wire import Json

NO_API = "UNIMPLEMENTED"
CANCELLED = "CANCELLED"
IDENTIFY = "Identity/Identify"
SITES_STATUS = "Sites/Status"
# The server's share of an attempt's time. The rest is for its answer, which says whether anything happened.
_SERVER_SHARE = 0.75


@dataclass(frozen=True, slots=True)
class Attempt:
    choice: Choice
    # Error trackers record the repr of local variables.
    token: str = field(repr=False)
    deadline: float
    cancelled: Signal | None = None
    expected_cluster: str = ""
    # The seconds of a long poll; 0 for other calls.
    server_wait: float = 0
    # Whether the member is asked if the idempotency key belongs to another write.
    detect_reuse: bool = False

    @property
    def endpoint(self) -> Endpoint:
        return self.choice.endpoint

    @property
    def server_timeout_ms(self) -> int:
        left = min(self.deadline - self.server_wait - now(), 60)
        return max(int((left * _SERVER_SHARE + self.server_wait) * 1000), 1)


def send_request(connection: Connection, attempt: Attempt, method: str, request: Json) -> None:
    """Sends a request, and reads the head of its response. Raises the server's error if the call has failed."""
    if attempt.cancelled and attempt.cancelled.is_set:
        # Connecting takes time, and the caller may have reported meanwhile that nothing was done.
        raise NotProposed("the call was cancelled", CANCELLED)
    url = attempt.endpoint.url
    body = json.dumps(request, separators=(",", ":")).encode()
    authorization = f"Authorization: {attempt.token}\r\n" if attempt.token else ""
    expected = f"Grpc-Metadata-oarlock-cluster: {attempt.expected_cluster}\r\n" if attempt.expected_cluster else ""
    reuse = "Grpc-Metadata-oarlock-detect-reuse: true\r\n" if attempt.detect_reuse else ""
    path = "/v1/sites/status" if method == SITES_STATUS else f"/v1/api/{method}"
    head = (
        f"POST {path} HTTP/1.1\r\nHost: {attempt.endpoint.authority}\r\n{authorization}{expected}{reuse}"
        f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
    )
    try:
        connection.send(head.encode() + body, attempt.deadline)
    except OSError as error:
        raise_if_interrupt(error)
        try:
            # The server refuses a request that is too large before it has read all of it.
            status = connection.read_head(attempt.deadline)
        except OSError as read_error:
            raise_if_interrupt(read_error)
            raise NotProposed(f"cannot send to {url}: {error}", "UNAVAILABLE") from None
    else:
        try:
            status = connection.read_head(attempt.deadline)
        except OSError as error:
            # With TLS 1.3, the refusal of a client's certificate arrives only after the client's first request.
            reason = str(getattr(error, "reason", ""))
            if "_ALERT_" in reason and ("CERTIFICATE" in reason or "UNKNOWN_CA" in reason):
                raise NotProposed(f"{url} refuses the client's certificate: {error}", "UNAVAILABLE") from None
            raise
    is_json = connection.content_type.startswith("application/json")
    if status != 200 or not is_json:
        text = connection.read_body(attempt.deadline)
        body_of_error = parse_json(text) if is_json else {"message": text[:200].decode(errors="replace").strip()}
        raise _response_error(url, status, body_of_error)


def _response_error(url: str, status: int, body: Json) -> Error:
    if "details" not in body:
        if status < 400 or status in (404, 405, 415):
            return NotProposed(f"{url} does not have this client's API, which needs Oarlock 0.4 or later", NO_API)
        if status == 413:
            return Invalid(f"{url} refuses the request as too large", "TOO_LARGE")
        if "code" not in body:
            # A proxy has answered, or a member that expects TLS.
            message = f"{url} answered with HTTP status {status}: {body.get('message', '')!r}"
            if status == 400 and url.startswith("http://"):
                message += "; if the member expects TLS, use https:// and ca_file"
            return Unknown(message) if status >= 500 else NotProposed(message, "UNAVAILABLE")
    return from_status(body)


def parse_json(text: bytearray) -> Json:
    try:
        message = json.loads(text)
    except (ValueError, RecursionError):
        message = None
    if not isinstance(message, dict):
        raise ProtocolError("the response is not a JSON object")
    return message


def read_message(connection: Connection, deadline: float) -> Json:
    """Returns the next message of a stream, or raises the error with which the stream ends."""
    line = parse_json(connection.read_line(deadline))
    if "error" in line:
        raise from_status(line["error"])
    message: Json = line.get("result", {})
    # A watch has its errors inside of its messages.
    if details := message.get("refused") or message.get("frame", {}).get("cancelled", {}).get("error"):
        raise from_status({"details": details})
    return message


def lost_connection(endpoint: Endpoint, error: OSError) -> Unknown:
    return Unknown(f"{endpoint.url} did not answer: {error}")
