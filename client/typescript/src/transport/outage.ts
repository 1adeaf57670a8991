/** The failures of a client's members since its last successful call, and the pause that they cause. */

import { now } from "../clock.js";
import { hasCode, InvalidError, messageOf, NotProposedError, WRONG_CLUSTER } from "../errors.js";
import type { Endpoint } from "../settings/values.js";
import { randomBetween } from "../waiting.js";
import { NO_API } from "./responses.js";

const FIRST_PAUSE_MS = 25;
const LONGEST_PAUSE_MS = 600;
const GROWTH = 1.5;
/** Time of failures after which the cluster counts as unreachable. An election takes less. */
const UNREACHABLE_AFTER_MS = 2000;

export class Outage {
  private readonly beganAt = now();
  private failedAt = now();
  private failures = 0;
  private readonly causes = new Map<Endpoint, unknown>();

  note(endpoint: Endpoint, cause: unknown): void {
    this.failedAt = now();
    this.failures++;
    this.causes.set(endpoint, cause);
  }

  /** Returns the pause before the next connection. It is random, so that a fleet does not return all at once. */
  pauseMs(): number {
    const pause = Math.min(FIRST_PAUSE_MS * GROWTH ** this.failures, LONGEST_PAUSE_MS);
    return this.failedAt + randomBetween(pause, GROWTH * pause) - now();
  }

  /** Returns the causes if all endpoints have been failing for a while, and otherwise an empty string. */
  whyUnreachable(endpoints: Endpoint[]): string {
    const haveAllFailed = endpoints.every((endpoint) => this.causes.has(endpoint));
    return haveAllFailed && this.failedAt - this.beganAt >= UNREACHABLE_AFTER_MS ? this.describe() : "";
  }

  /** Returns an error if no endpoint has the client's API, so that retries are useless. */
  missingApi(endpoints: Endpoint[]): InvalidError | undefined {
    const isMissing = endpoints.every((endpoint) => hasCode(this.causes.get(endpoint), NO_API));
    return isMissing ? new InvalidError(messageOf(this.causes.get(endpoints[0]!)), NO_API) : undefined;
  }

  /** Returns the error of a call that has found no member in time. */
  toError(): NotProposedError {
    const hasMetStranger = [...this.causes.values()].some((cause) => hasCode(cause, WRONG_CLUSTER));
    return new NotProposedError(this.describe(), hasMetStranger ? WRONG_CLUSTER : "UNAVAILABLE");
  }

  private describe(): string {
    return [...new Set([...this.causes.values()].map(messageOf))].join("; ");
  }
}
