package oarlock.internal.transport;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.netty.handler.codec.http2.Http2Headers;
import java.util.Set;
import oarlock.InvalidException;
import oarlock.NotProposedException;
import oarlock.OarlockException;
import oarlock.RejectedException;
import oarlock.internal.Errors;
import oarlock.internal.Json;
import oarlock.internal.settings.Endpoint;

/** The meaning of a member's responses, and of those that a proxy gives in its place. */
final class Responses {
    /** The code of an error from a server that lacks the calls of release 0.6. */
    static final String NO_API = "UNIMPLEMENTED";
    private static final Set<Long> GRPC_INVALID = Set.of(3L, 11L);
    private static final Set<Long> GRPC_DENIED = Set.of(7L, 16L);
    private static final Set<Integer> HTTP_NO_API = Set.of(404, 405, 415);

    private Responses() {}

    static boolean isSuccess(Http2Headers headers) {
        return headers.getInt(":status", 0) == 200 && isJson(headers);
    }

    /** Returns the response of a unary call, with two of its HTTP headers as further fields, or throws its error. */
    static Json parse(Endpoint endpoint, Http2Headers headers, byte[] body) {
        if (!isSuccess(headers)) {
            String beginning = new String(body, 0, Math.min(body.length, 200), UTF_8).strip();
            Json status = isJson(headers) ? parseObject(endpoint, body) : Json.object("message", beginning);
            throw errorOfResponse(endpoint, headers.getInt(":status", 0), status);
        }
        return parseObject(endpoint, body).with(
            "token_lifetime_ms", headers.getLong("grpc-metadata-oarlock-token-lifetime-ms"),
            "is_key_reused", headers.contains("grpc-metadata-oarlock-key-reused"));
    }

    /** Returns a message of a stream, or throws the error with which the stream ends. */
    static Json parseLine(Endpoint endpoint, byte[] text) {
        Json line = parseObject(endpoint, text);
        if (line.has("error")) throw errorOfStatus(line.get("error"));

        // A watch has its errors inside of its messages.
        Json message = line.get("result");
        if (message.has("refused")) throw Errors.fromDetails(message.get("refused"));
        Json cancelled = message.get("frame").get("cancelled");
        if (cancelled.has("error")) throw Errors.fromDetails(cancelled.get("error"));
        return message;
    }

    private static boolean isJson(Http2Headers headers) {
        return headers.get("content-type", "").toString().startsWith("application/json");
    }

    private static Json parseObject(Endpoint endpoint, byte[] text) {
        return Json.parse(text).orElseThrow(() -> Errors.unknown("the response of " + endpoint + " is not a JSON object"));
    }

    private static OarlockException errorOfResponse(Endpoint endpoint, int httpStatus, Json status) {
        boolean lacksApi = status.has("details")
            ? status.get("details").text("code").equals(NO_API)
            : httpStatus < 400 || HTTP_NO_API.contains(httpStatus);
        if (lacksApi) {
            return new NotProposedException("this client needs Oarlock 0.6 or later, and " + endpoint + " lacks its calls. "
                + "Upgrade all members, or check that the endpoint is a member's client port", NO_API);
        }
        if (status.has("details")) return errorOfStatus(status);
        if (httpStatus == 413) return new InvalidException(endpoint + " refuses the request as too large", "TOO_LARGE");
        if (status.get("code").value() instanceof Integer) return errorOfStatus(status);

        // A proxy has answered. After its 5xx, the member may have got the request.
        String message = endpoint + " answered with HTTP status " + httpStatus + ": " + status.text("message");
        return httpStatus >= 500 ? Errors.unknown(message) : Errors.unavailable(message);
    }

    private static OarlockException errorOfStatus(Json status) {
        if (status.has("details")) return Errors.fromDetails(status.get("details"));
        String message = status.text("message");
        if (GRPC_INVALID.contains(status.number("code"))) return Errors.invalidArgument(message);
        if (GRPC_DENIED.contains(status.number("code"))) return new RejectedException(message, "PERMISSION_DENIED");
        return Errors.unknown(message);
    }
}
