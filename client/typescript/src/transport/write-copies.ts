/**
 * The rules by which a write is repeated.
 *
 * A call may send several copies of its write, and a copy can wait for any time in the network or in a paused member.
 * While a copy may have an effect, all further copies get its deadline. The cluster remembers the write's outcome until
 * then, and refuses the write from then on. So the write happens at most once.
 */

import { messageOf, RejectedError, UnknownOutcomeError, detailsOf } from "../errors.js";
import type { Generation } from "./generation.js";

/** Time that a deadline allows for an estimate of the log time that is too low. */
const MARGIN_MS = 5000;
const LONGEST_VALIDITY_MS = 3_600_000;

export class WriteCopies {
  /** The reason why the first copy without an outcome has none. While it is missing, nothing has happened. */
  private doubt?: string;
  private generation?: Generation;
  private notAfterMs = 0;

  /** Returns the deadline of the next copy in log time; 0 for none. */
  deadline(generation: Generation, leftMs: number): number {
    if (this.doubt === undefined) {
      const { logTimeMs } = generation;
      this.generation = generation;
      this.notAfterMs = logTimeMs && Math.ceil(logTimeMs + Math.min(leftMs, LONGEST_VALIDITY_MS) + MARGIN_MS);
    }
    return this.notAfterMs;
  }

  /** Throws if a copy must not be sent, because that cluster cannot know the outcome of an earlier one. */
  checkGeneration(generation: Generation): void {
    if (this.doubt !== undefined && generation !== this.generation)
      throw new Error("the cluster was restored or replaced");
  }

  async send<T>(copy: Promise<T>): Promise<T> {
    try {
      return await copy;
    } catch (error) {
      if (error instanceof UnknownOutcomeError) this.doubt ??= error.message;
      throw error;
    }
  }

  /** Returns the error of the whole call, given that of its last copy. */
  finalError(error: unknown): unknown {
    // The cluster stores a rejection as the write's outcome, so all copies get it. But it checks some permissions
    // before it looks the outcome up.
    const isOutcome = error instanceof RejectedError && detailsOf(error) && error.code !== "PERMISSION_DENIED";
    if (this.doubt === undefined || isOutcome) return error;

    const later = messageOf(error) === this.doubt ? "" : `; then: ${messageOf(error)}`;
    return new UnknownOutcomeError(`the write may have happened: ${this.doubt}${later}`);
  }
}
