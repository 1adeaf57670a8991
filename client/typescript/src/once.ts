/** Scheduled jobs that run on one of the replicas that start them. `proto/oarlock/v1/job.proto` has the steps. */

import type { SignalOptions } from "./call-options.js";
import { now } from "./clock.js";
import {
  ExhaustedError,
  FencedError,
  invalidArgument,
  isTemporary,
  messageOf,
  NotHeldError,
  UnknownOutcomeError,
} from "./errors.js";
import { acquire } from "./locks/acquire.js";
import { type HeldLock, lockSpec } from "./locks/lock.js";
import type { Method, ResponseOf } from "./messages.js";
import type { Runtime } from "./runtime.js";
import type { Hold } from "./session/hold.js";
import { abortable, ignore, retryPauseMs, sleep } from "./waiting.js";
import { checkFunction, duration, encodeDuration, integer } from "./wire.js";

/** A run of `once`. It holds the run's lock, and is a guard for writes. */
export interface Run extends Hold {
  /** The number of this attempt, from 1. */
  readonly attempt: number;
}

/** The options of `once`. Its `signal` ends the wait for another replica, and not the work. */
export interface OnceOptions extends SignalOptions {
  /** The largest number of attempts of all replicas together. With 1, work never begins twice. By default, no limit. */
  attempts?: number;
  /** The longest wait for a replica that runs the job now; then the call throws a `TakenError`. By default, no limit. */
  waitMs?: number;
  /** The time for which the cluster remembers the run. Afterwards it can happen again. By default 90 days. */
  keepMs?: number;
  /** Makes `oarlock doctor` report the job if no run succeeds for this long. */
  expectEveryMs?: number;
}

export class JobRun {
  private readonly name: string;
  private readonly fields: object;
  /** The limit for recording a step. No session expires without a majority, so it can succeed after a long outage. */
  private readonly retryMs: number;

  constructor(
    private readonly runtime: Runtime,
    job: string,
    slot: string,
    private readonly options: OnceOptions,
  ) {
    // Without a slot, the job would run only once in its life.
    if (!job || !slot || typeof slot !== "string" || slot.includes("/")) {
      throw invalidArgument("a run needs a name, and a slot that is a string without a slash, such as its date");
    }
    const { attempts, keepMs, expectEveryMs, waitMs = Infinity } = options;
    this.name = `${job}/${slot}`;
    this.fields = {
      name: this.name,
      attempts: attempts === undefined ? 0 : Number(integer("attempts", attempts, 1n, 2n ** 32n - 1n)),
      keep_ms: keepMs === undefined ? 0 : encodeDuration("keepMs", duration("keepMs", keepMs, 1)),
      expect_every_ms: encodeDuration("expectEveryMs", expectEveryMs),
    };
    this.retryMs = Math.max(duration("waitMs", waitMs), runtime.settings.sessionTimeoutMs);
  }

  /** Returns false if the run was done before. */
  async run(work: (run: Run) => unknown): Promise<boolean> {
    checkFunction("work", work);
    const { runtime, options } = this;
    runtime.stopping.throwIfAborted();
    if (await abortable(this.isDone(), options.signal, runtime.stopping)) return false;

    for (;;) {
      const lock = await acquire(runtime, lockSpec(`/oarlock/once/${this.name}`, {}), options);
      try {
        const hasRun = await runtime.runWork(() => this.attempt(lock, work));
        if (hasRun !== undefined) return hasRun;
      } finally {
        await lock.release();
      }
    }
  }

  /** Lets replicas that come after the run's end do without the lock, so that they cannot block each other. */
  private async isDone(): Promise<boolean> {
    const { transport, stopping } = this.runtime;
    try {
      return (await transport.repeatable("Jobs/Begin", { run: this.fields }, { signal: stopping })).decision === "DONE";
    } catch (error) {
      // The lock waits through an outage.
      if (isTemporary(error)) return false;
      throw error;
    }
  }

  /** Returns nothing if the lock was lost before the work could begin. */
  private async attempt(lock: HeldLock, work: (run: Run) => unknown): Promise<boolean | undefined> {
    const run = { ...this.fields, token: lock.guard.token.toString() };
    let begun;
    try {
      this.runtime.stopping.throwIfAborted();
      begun = await this.throughOutage(lock, "Jobs/Begin", { run });
      if (begun.decision === "RUN") lock.check();
    } catch (error) {
      if (error instanceof FencedError || error instanceof NotHeldError) return undefined;
      throw error;
    }

    if (begun.decision === "DONE") return false;
    if (begun.decision !== "RUN") {
      const advice = `To run it again, delete the key ${lock.name}`;
      throw new ExhaustedError(`${this.name} has not succeeded, and no attempt is left. ${advice}`, "EXHAUSTED");
    }

    try {
      await work(Object.assign(lock, { attempt: begun.attempt ?? 1 }));
    } catch (error) {
      // Without this record, the run counts as crashed, and is repeated all the same.
      const request = { run, result: lock.stop.aborted ? "INTERRUPTED" : "FAILED" };
      if (!lock.cause)
        await this.runtime.transport.repeatable("Jobs/End", request, { check: lock.checkGeneration }).catch(ignore);
      throw error;
    }
    // After a close, the work may have returned only because it was told to.
    this.runtime.closed.throwIfAborted();
    await this.throughOutage(lock, "Jobs/End", { run, result: "DONE" });
    return true;
  }

  private async throughOutage<M extends Method>(lock: HeldLock, method: M, request: object): Promise<ResponseOf<M>> {
    const { transport } = this.runtime;
    const deadline = now() + this.retryMs;
    for (;;) {
      try {
        return await transport.repeatable(method, request, { check: lock.checkGeneration });
      } catch (error) {
        if (!isTemporary(error)) throw error;
        if (now() >= deadline)
          throw new UnknownOutcomeError(`the run ${this.name} may not be recorded: ${messageOf(error)}`);
      }
      await sleep(retryPauseMs(), transport.closed);
    }
  }
}
