/** The meaning of a member's responses, and of those that a proxy gives in its place. */

import type { IncomingHttpHeaders, IncomingHttpStatusHeader } from "node:http2";

import { fromDetails, InvalidError, NotProposedError, type OarlockError } from "../errors.js";
import { RejectedError, UnknownOutcomeError } from "../errors.js";
import type { ErrorDetails, Message, ResponseOf } from "../messages.js";
import type { Endpoint } from "../settings/values.js";

export type ResponseHeaders = IncomingHttpHeaders & IncomingHttpStatusHeader;

/** The body of a failed call, or the last line of a stream. */
interface Status {
  code?: number;
  message?: string;
  details?: ErrorDetails;
}

/** The code of an error from a server that lacks the calls of release 0.6. */
export const NO_API = "UNIMPLEMENTED";
const GRPC_INVALID = [3, 11];
const GRPC_DENIED = [7, 16];

export function isSuccess(headers: ResponseHeaders): boolean {
  return headers[":status"] === 200 && isJson(headers);
}

/** Returns the response of a unary call, or throws its error. */
export function parseResponse(endpoint: Endpoint, headers: ResponseHeaders, text: string): Message {
  if (!isSuccess(headers)) {
    const status = isJson(headers) ? parseObject<Status>(endpoint, text) : { message: text.slice(0, 200).trim() };
    throw errorOfResponse(endpoint, headers[":status"] ?? 0, status);
  }
  const message = parseObject<Message>(endpoint, text);
  message.metadata = {
    tokenLifetimeMs: Number(headers["grpc-metadata-oarlock-token-lifetime-ms"]) || Infinity,
    isKeyReused: "grpc-metadata-oarlock-key-reused" in headers,
  };
  return message;
}

/** Returns a message of a stream, or throws the error with which the stream ends. */
export function parseStreamLine(endpoint: Endpoint, line: string): Message {
  const { error, result = {} } = parseObject<{ error?: Status; result?: ResponseOf<"Watch/Watch"> }>(endpoint, line);
  if (error) throw errorOfStatus(error);
  // A watch has its errors inside of its messages.
  const details = result.refused ?? result.frame?.cancelled?.error;
  if (details) throw fromDetails(details);
  return result;
}

function isJson(headers: ResponseHeaders): boolean {
  return headers["content-type"]?.startsWith("application/json") ?? false;
}

function parseObject<T extends object>(endpoint: Endpoint, text: string): T {
  try {
    if (text.trimStart().startsWith("{")) return JSON.parse(text) as T;
  } catch {
    // The parser's message would quote the text.
  }
  throw new UnknownOutcomeError(`the response of ${endpoint} is not a JSON object`);
}

function errorOfResponse(endpoint: Endpoint, httpStatus: number, status: Status): OarlockError {
  const { details } = status;
  if (details ? details.code === NO_API : httpStatus < 400 || [404, 405, 415].includes(httpStatus)) {
    const advice = "Upgrade all members, or check that the endpoint is a member's client port";
    return new NotProposedError(
      `this client needs Oarlock 0.6 or later, and ${endpoint} lacks its calls. ${advice}`,
      NO_API,
    );
  }
  if (details) return fromDetails(details);
  if (httpStatus === 413) return new InvalidError(`${endpoint} refuses the request as too large`, "TOO_LARGE");
  if (status.code !== undefined) return errorOfStatus(status);

  // A proxy has answered. After its 5xx, the member may have got the request.
  const message = `${endpoint} answered with HTTP status ${httpStatus}: ${status.message}`;
  return httpStatus >= 500 ? new UnknownOutcomeError(message) : new NotProposedError(message, "UNAVAILABLE");
}

function errorOfStatus({ code = 0, message = "", details }: Status): OarlockError {
  if (details) return fromDetails(details);
  if (GRPC_INVALID.includes(code)) return new InvalidError(message, "INVALID_ARGUMENT");
  if (GRPC_DENIED.includes(code)) return new RejectedError(message, "PERMISSION_DENIED");
  return new UnknownOutcomeError(message);
}
