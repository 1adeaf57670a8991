/** One worker of a queue: it claims an item, runs the program's function, ends the claim, and begins again. */

import { randomBytes, randomUUID } from "node:crypto";

import type { SignalOptions } from "../call-options.js";
import { FencedError, isMistake, messageOf, UnknownOutcomeError } from "../errors.js";
import { passesByItself, type Runtime } from "../runtime.js";
import type { Session } from "../session/session.js";
import { LONGEST_POLL_MS } from "../transport/call.js";
import { abortable, ERROR_PAUSE_MS, retryPauseMs, sleep, withAnySignal } from "../waiting.js";
import { encodeDuration, integer, PROCESS_NAME } from "../wire.js";
import { ClaimedItem, type ItemFields, type QueueItem, wellFormed } from "./item.js";

/** The options of a queue's `work`. Its `signal` ends the worker after the current item. */
export interface WorkOptions extends SignalOptions {
  /** The number of attempts after which an item is set aside as dead. By default 3. */
  attempts?: number;
  /** The time before an item that has failed is tried again. By default 0. */
  pauseMs?: number;
}

export class QueueWorker {
  private readonly attempts: number;
  private readonly pauseMs: string;

  constructor(
    private readonly runtime: Runtime,
    private readonly path: string,
    private readonly options: WorkOptions,
    private readonly work: (item: QueueItem) => unknown,
  ) {
    this.attempts = Number(integer("attempts", options.attempts ?? 3, 1n, 2n ** 32n - 1n));
    this.pauseMs = encodeDuration("pauseMs", options.pauseMs);
  }

  async run(): Promise<void> {
    const { runtime, options } = this;
    const title = `the worker of ${this.path}`;
    runtime.failures.delete(title);

    while (!runtime.stopping.aborted) {
      try {
        const session = await abortable(runtime.session(), runtime.stopping, options.signal);
        await withAnySignal([runtime.stopping, options.signal, session.ended], (signal) => this.round(session, signal));
      } catch (error) {
        options.signal?.throwIfAborted();
        if (runtime.stopping.aborted) return;
        if (isMistake(error)) {
          runtime.failures.set(title, `${title} has ended: ${messageOf(error)}`);
          throw error;
        }
        if (!passesByItself(error)) runtime.log.warn(`${title} will try again: ${messageOf(error)}`);
        await sleep(passesByItself(error) ? retryPauseMs() : ERROR_PAUSE_MS, runtime.stopping, options.signal);
      }
    }
  }

  private async round(session: Session, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    const claiming = this.claimAndProcess(session, signal);
    // The end of the session would count as a failed attempt of an item that is still claimed.
    this.runtime.addCleanup(claiming);
    let isReady = await claiming;

    const request = { path: this.path, wait_ms: LONGEST_POLL_MS };
    while (!isReady) {
      isReady =
        (await this.runtime.transport.repeatable("Queues/Wait", request, { signal, pollMs: LONGEST_POLL_MS })).ready ??
        false;
    }
  }

  /** Returns true if another item may be free. */
  private async claimAndProcess(session: Session, signal: AbortSignal): Promise<boolean> {
    const mark = `${PROCESS_NAME} ${randomBytes(8).toString("hex")}`;
    const request = { path: this.path, session: session.id, mark, attempts: this.attempts };
    const key = randomUUID();
    const abandon = () =>
      session.insist(`return an item of ${this.path}`, () =>
        session.writeUntilDecided("Queues/Claim", { ...request, abandon: true }, key),
      );

    let response;
    try {
      response = await session.write("Queues/Claim", request, { key, signal });
    } catch (error) {
      if (error instanceof UnknownOutcomeError) await abandon();
      throw error;
    }
    const { item, contended = false } = response;
    if (!item) return contended;

    await session.changed.until(() => session.validForMs() > 0, Infinity, signal);
    if (signal.aborted || session.validForMs() === 0) await abandon();
    else await this.process(session, mark, item);
    return true;
  }

  private async process(session: Session, mark: string, fields: ItemFields): Promise<void> {
    const { runtime } = this;
    const item = new ClaimedItem(session, this.path, mark, fields);
    const ending = await runtime.runWork(async () => {
      try {
        await this.work(item);
        // After a close, the work may have returned only because it was told to.
        runtime.closed.throwIfAborted();
        if (!item.isFinished) await item.complete();
      } catch (error) {
        // Deployments must not set an item aside.
        if (runtime.stopping.aborted) return { release: true };
        runtime.log.warn(`attempt ${item.attempt} of item ${item.id} in ${this.path} has failed: ${messageOf(error)}`);
        return { fail: { reason: wellFormed(String(error)), pause_ms: this.pauseMs, attempts: this.attempts } };
      }
    });

    item.lose("released");
    await session.insist(`return an item of ${this.path}`, async () => {
      try {
        if (ending && !item.isFinished) await item.finish(ending);
      } catch (error) {
        if (!(error instanceof FencedError)) throw error;
      }
    });
  }
}
