/** Errors. The class of each one says whether the operation happened. */

import type { ErrorDetails } from "./messages.js";

/** Base class of all errors of this package. */
export class OarlockError extends Error {
  /** The server's error code, such as `"FENCED"`, or an empty string. */
  readonly code: string;
  /** The reason why a lock or a pool refused, such as `"TAKEN"` or `"POOL_NOT_FOUND"`, or an empty string. */
  readonly reason: string;

  constructor(message: string, code = "", reason = "") {
    super(message);
    this.name = new.target.name;
    this.code = code;
    this.reason = reason;
  }
}

/** The operation did not happen and will not, so it is safe to repeat. The client has retried until its timeout. */
export class NotProposedError extends OarlockError {}

/** The write may have happened, or may still happen. Read the state, or repeat it with its `idempotencyKey`. */
export class UnknownOutcomeError extends OarlockError {}

/** The cluster rejected the operation. It fails again unless the state changes. */
export class RejectedError extends OarlockError {}

/** A write was rejected because its guard is stale: the lock, lead, shard or item is lost. */
export class FencedError extends RejectedError {}

/** A lock was not granted within `waitMs`. */
export class TakenError extends RejectedError {}

/** No attempt of a run of `once` has succeeded, and none is left. */
export class ExhaustedError extends RejectedError {}

/** The requested revision is no longer in the history, or the cluster was restored or replaced. */
export class CompactedError extends RejectedError {}

/** The request or a setting is invalid. Nothing happened. */
export class InvalidError extends OarlockError {}

/** The client, or the object that was used, is closed or shutting down. Nothing happened. */
export class ClosedError extends InvalidError {}

const LOSS_CAUSES = {
  released: "it was released",
  expired: "its session expired",
  closed: "its session was closed",
  revoked: "an operator revoked it",
  preempted: "a candidate with a higher priority took the lead",
  handed_off: "the lead was handed to another candidate",
  forced: "an operator took it away",
  moved: "it moved to another member",
  unconfirmed: "the cluster did not confirm its session in time",
  unobserved: "it was lost while the client was disconnected",
};

/** The reason why a lock, lead, shard or item is no longer held. Later releases may add causes. */
export type LossCause = keyof typeof LOSS_CAUSES | (string & {});

/** A lock, lead, shard or item is lost, or may be lost. Stop all work that needs it. */
export class NotHeldError extends OarlockError {
  /** The reason for the loss. */
  override readonly cause: LossCause;

  constructor(name: string, cause: LossCause) {
    const explanations: Partial<Record<string, string>> = LOSS_CAUSES;
    super(`${name} is not held: ${explanations[cause] ?? cause}`);
    this.cause = cause;
  }
}

export const WRONG_CLUSTER = "WRONG_CLUSTER";
export const SESSION_NOT_FOUND = "SESSION_NOT_FOUND";

const PAUSE_LEFT = /^paused for \d+ ms: /;
const INVALID_CODES = ["INVALID_ARGUMENT", "TOO_LARGE", "UNIMPLEMENTED", "PERMISSION_DENIED"];
const serverDetails = new WeakMap<object, ErrorDetails>();

/** Converts an `oarlock.v1.Error`. */
export function fromDetails(details: ErrorDetails): OarlockError {
  // Without the changing number, repeated refusals are equal, and are logged once.
  let message = (details.message ?? "").replace(PAUSE_LEFT, "");
  if (message.endsWith("; log in first")) {
    message += " (user and passwordFile, or OARLOCK_USER and OARLOCK_PASSWORD_FILE)";
  }
  const isWrongCluster = details.code === "UNAVAILABLE" && message.startsWith("wrong cluster: ");
  const reason = (details.object ?? details.pool)?.reason;

  const error = new (classOf(details))(message, isWrongCluster ? WRONG_CLUSTER : details.code, reason);
  serverDetails.set(error, details);
  return error;
}

function classOf({ certainty, code = "", object }: ErrorDetails): typeof OarlockError {
  if (certainty === "NOT_PROPOSED") return INVALID_CODES.includes(code) ? InvalidError : NotProposedError;
  if (certainty !== "REJECTED") return UnknownOutcomeError;
  if (object?.reason === "TAKEN") return TakenError;
  if (code === "FENCED") return FencedError;
  return code === "COMPACTED" ? CompactedError : RejectedError;
}

/** Returns the `oarlock.v1.Error` from which an error was made, if a member has sent one. */
export function detailsOf(error: unknown): ErrorDetails | undefined {
  return error instanceof OarlockError ? serverDetails.get(error) : undefined;
}

export function hasCode(error: unknown, code: string): boolean {
  return error instanceof OarlockError && error.code === code;
}

export function hasReason(error: unknown, reason: string): boolean {
  return error instanceof OarlockError && error.reason === reason;
}

/** Returns true if the same request may succeed a moment later, at this member or another. */
export function isTemporary(error: unknown): boolean {
  // Space becomes free only when an operator frees some.
  return error instanceof UnknownOutcomeError || (error instanceof NotProposedError && error.code !== "NO_SPACE");
}

/** Returns true if the pause after a failover or a recovery is the reason. Every member would refuse the request. */
export function isPaused(error: unknown): boolean {
  return hasCode(error, "UNAVAILABLE") && PAUSE_LEFT.test(detailsOf(error)?.message ?? "");
}

/** Returns true if only a change of the program helps. An operator can repair a login, a permission or a release. */
export function isMistake(error: unknown): boolean {
  return hasCode(error, "INVALID_ARGUMENT") || hasCode(error, "TOO_LARGE") || hasReason(error, "BAD_REQUEST");
}

export function invalidArgument(message: string): InvalidError {
  return new InvalidError(message, "INVALID_ARGUMENT");
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
