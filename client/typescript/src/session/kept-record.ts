/** A record in the cluster that ends with the session, and that the client writes again under the next one. */

import { ClosedError, messageOf, type RejectedError, UnknownOutcomeError } from "../errors.js";
import { passesByItself, type Runtime } from "../runtime.js";
import { type Deferred, deferred, ERROR_PAUSE_MS, keepProcessAlive, newController, onAbort } from "../waiting.js";
import { retryPauseMs, settlesWithin, sleep } from "../waiting.js";
import type { Session } from "./session.js";

export interface SyncStep<T> {
  readonly session: Session;
  readonly value: T;
  /** True if a call of the program waits for this value. */
  readonly isAwaited: boolean;
  /** Aborts when there is more to do: the value, the session or the state of the client has changed. */
  readonly interrupted: AbortSignal;
}

/** One loop makes all writes, one after the other, so that none can arrive after the removal. */
export abstract class KeptRecord<T> {
  /** The session of the last step that may have written the record. */
  protected session?: Session;
  private readonly ender = newController();
  /** Aborts with the reason why no more values are written. */
  private readonly ended: AbortSignal = this.ender.signal;
  private interrupter = newController();
  /** The calls of the program that wait for their value to be written, or for a later one. */
  private waiters: { value: T; written: Deferred<void> }[] = [];
  private removed?: Promise<void>;

  /** @param value The value that is kept while no call waits. A refused value never gets here. */
  constructor(
    protected readonly runtime: Runtime,
    protected readonly description: string,
    private value: T,
  ) {}

  async open(): Promise<this> {
    const free = this.runtime.reserve(this.description);
    const written = this.write(this.value);
    const subscriptions = [
      onAbort([this.runtime.closed], (reason) => this.end(reason)),
      onAbort([this.runtime.stopping], () => this.interrupter.abort()),
    ];
    this.removed = this.run().finally(() => [free, ...subscriptions].forEach((undo) => undo()));
    try {
      await written;
      return this;
    } catch (error) {
      this.end(error);
      throw !this.session && error instanceof UnknownOutcomeError
        ? this.runtime.transport.connector.timeoutError()
        : error;
    }
  }

  async close(): Promise<void> {
    this.end(new ClosedError(`${this.description} is closed`));
    await keepProcessAlive(settlesWithin(this.removed!, this.runtime.settings.timeoutMs));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** The value that the program has asked for last. */
  protected get latest(): T {
    return this.waiters.at(-1)?.value ?? this.value;
  }

  protected async write(value: T): Promise<void> {
    this.ended.throwIfAborted();
    const written = deferred();
    this.waiters.push({ value, written });
    this.interrupter.abort();
    if (await keepProcessAlive(settlesWithin(written.promise, this.runtime.settings.timeoutMs))) return written.promise;
    throw new UnknownOutcomeError(`${this.description} may not be written yet: the cluster did not answer in time`);
  }

  /** Ends the record because somebody else has taken it away. */
  protected giveUp(error: RejectedError): never {
    this.runtime.log.warn(error.message);
    this.end(error);
    throw error;
  }

  private end(reason: unknown): void {
    this.ender.abort(reason);
    this.interrupter.abort();
  }

  /** Brings the cluster in line with the value. If it is already, waits until there is news. */
  protected abstract sync(step: SyncStep<T>): Promise<void>;

  /** Deletes the record, unless somebody else has replaced it. */
  protected abstract remove(session: Session): Promise<unknown>;

  private async run(): Promise<void> {
    while (!this.ended.aborted) {
      try {
        await this.step(await this.runtime.session());
      } catch (error) {
        await this.afterFailure(error);
      }
    }
    for (const { written } of this.waiters.splice(0)) written.reject(this.ended.reason);

    const { session } = this;
    if (session && !this.runtime.closed.aborted)
      await session.insist(`remove ${this.description}`, () => this.remove(session));
  }

  private async step(session: Session): Promise<void> {
    if (this.ended.aborted) return;
    const interrupter = (this.interrupter = newController());
    const unsubscribe = onAbort([session.ended], () => interrupter.abort());
    const value = this.latest;
    const served = this.waiters.length;
    try {
      await this.sync({ session, value, isAwaited: served > 0, interrupted: interrupter.signal });
    } catch (error) {
      if (served === 0 && interrupter.signal.aborted) return;
      throw error;
    } finally {
      unsubscribe();
    }

    this.value = value;
    for (const { written } of this.waiters.splice(0, served)) written.resolve();
  }

  private async afterFailure(error: unknown): Promise<void> {
    if (passesByItself(error)) {
      await sleep(retryPauseMs(), this.ended);
    } else if (this.waiters.length > 0) {
      for (const { written } of this.waiters.splice(0)) written.reject(error);
      // A first write that is refused ends the record before the next step.
      await sleep(retryPauseMs(), this.ended);
    } else if (!this.ended.aborted) {
      this.runtime.log.warn(`cannot write ${this.description}, and will try again: ${messageOf(error)}`);
      await sleep(ERROR_PAUSE_MS, this.ended);
    }
  }
}
