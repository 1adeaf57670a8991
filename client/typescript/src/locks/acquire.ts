/** The wait for a lock. It has one claim at a time, and takes a new one after an unknown outcome or under a new session. */

import { now } from "../clock.js";
import { NotHeldError, NotProposedError, TakenError, UnknownOutcomeError } from "../errors.js";
import { passesByItself, type Runtime } from "../runtime.js";
import { isSignalOfWork } from "../session/hold.js";
import { retryPauseMs, settlesWithin, sleep } from "../waiting.js";
import { checkFunction, duration } from "../wire.js";
import { type Claim, ClaimTable } from "./claims.js";
import { type AcquireOptions, HeldLock, type LockSpec } from "./lock.js";

/** The losses after which a waiter simply queues again, because the program has seen no grant. */
const HARMLESS_LOSSES = ["expired", "closed", "preempted", "handed_off"];

export function acquire(runtime: Runtime, spec: LockSpec, options: AcquireOptions): Promise<HeldLock> {
  return new Acquisition(runtime, spec, options).run();
}

/** Runs work under a lock, and releases it. Throws if the lock was lost meanwhile, unless the work has thrown. */
export async function withLock<T>(
  runtime: Runtime,
  spec: LockSpec,
  options: AcquireOptions,
  work: (lock: HeldLock) => T | Promise<T>,
): Promise<T> {
  checkFunction("work", work);
  const lock = await acquire(runtime, spec, options);
  try {
    return await runtime.runWork(async () => {
      lock.check();
      const result = await work(lock);
      if (lock.cause !== "released") lock.check();
      return result;
    });
  } finally {
    await lock.release();
  }
}

class Acquisition {
  private readonly waitMs: number;
  private readonly queueDeadline: number;
  private readonly startedAt = now();
  private readonly signals: (AbortSignal | undefined)[];
  private mayHavePreempted = false;

  constructor(
    private readonly runtime: Runtime,
    private readonly spec: LockSpec,
    { waitMs = Infinity, signal }: AcquireOptions,
  ) {
    this.waitMs = duration("waitMs", waitMs);
    this.queueDeadline = now() + this.waitMs;
    // Work that a shutdown waits for may need another lock to finish.
    const servesWork = spec.kind === "lock" && isSignalOfWork(signal);
    this.signals = [runtime.closed, signal, servesWork ? undefined : runtime.stopping];
  }

  /** A short wait must not fail on a free lock, just because the cluster's answer took longer. */
  private get answerDeadline(): number {
    const { timeoutMs, isTimeoutDefault } = this.runtime.settings;
    // If the program has set no time at all, each refusal because of a pause restarts the timeout.
    const pausedAt = this.waitMs === 0 && isTimeoutDefault ? this.runtime.transport.connector.pausedAt : 0;
    return Math.max(this.queueDeadline, this.startedAt + timeoutMs, pausedAt + timeoutMs);
  }

  async run(): Promise<HeldLock> {
    for (;;) {
      this.throwIfOver();
      try {
        const lock = await this.claimOnce();
        if (lock) return lock;
      } catch (error) {
        if (!passesByItself(error)) throw error;
        await sleep(retryPauseMs(), ...this.signals);
      }
    }
  }

  /** Returns nothing if another claim is needed. */
  private async claimOnce(): Promise<HeldLock | undefined> {
    const opening = this.runtime.session();
    if (!(await settlesWithin(opening, this.answerDeadline - now(), ...this.signals))) return undefined;
    const table = ClaimTable.of(await opening);

    // A claim that this client has given up must not be the reason for a `TakenError`.
    const leftover = this.waitMs < Infinity ? table.pendingRemoval(this.spec.name) : undefined;
    await leftover?.changed.until(() => leftover.isGone, this.answerDeadline - now(), ...this.signals);
    this.throwIfOver();

    this.mayHavePreempted ||= this.spec.preempts ?? false;
    const claim = table.acquire(this.spec.name, { ...this.spec.request, wait: this.waitMs > 0 });
    let lock;
    try {
      return (lock = await this.waitForGrant(claim));
    } finally {
      if (!lock) table.giveUp(claim);
    }
  }

  private async waitForGrant(claim: Claim): Promise<HeldLock | undefined> {
    for (;;) {
      if (claim.session.ended.aborted) return undefined;
      if (claim.loss && !HARMLESS_LOSSES.includes(claim.loss)) throw new NotHeldError(claim.name, claim.loss);
      if (claim.failure) throw claim.failure.error;
      if (claim.loss || claim.isGone) return undefined;

      const isQueued = claim.isAnswered && claim.state === "waiting";
      if (isQueued && now() >= this.queueDeadline) {
        throw new TakenError(`${claim.name} is still taken after ${this.waitMs} ms`, "OBJECT", "TAKEN");
      }
      // The clock is read here, because the process may have been paused since the grant arrived.
      const isGranted = claim.isAnswered && claim.state === "holding" && claim.session.validForMs() > 0;
      if (isGranted && !this.signals.some((signal) => signal?.aborted)) return new HeldLock(claim, this.spec.kind);

      this.throwIfOver();
      await claim.changed.next((isQueued ? this.queueDeadline : this.answerDeadline) - now(), ...this.signals);
    }
  }

  private throwIfOver(): void {
    for (const signal of this.signals) signal?.throwIfAborted();
    if (now() < this.answerDeadline) return;

    const { message, code } = this.runtime.transport.connector.timeoutError();
    // The client removes a claim that arrives late, but that does not restore the former leader's term.
    if (this.mayHavePreempted) {
      throw new UnknownOutcomeError(`${this.spec.name} was not acquired, but its leader may be preempted: ${message}`);
    }
    throw new NotProposedError(`${this.spec.name} was not acquired: ${message}`, code);
  }
}
