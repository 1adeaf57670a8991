/** Work queues. */

import { type WriteOptions, writeWithOptions } from "../call-options.js";
import type { Runtime } from "../runtime.js";
import { type Data, checkFunction, encode, encodeDuration, integer } from "../wire.js";
import type { QueueItem } from "./item.js";
import { QueueWorker, type WorkOptions } from "./worker.js";

/** The options of a queue's `put`. */
export interface ItemOptions extends WriteOptions {
  /** From 0 to 255; by default 100. Items with a lower number come first, and otherwise older ones. */
  priority?: number;
  /** The time before the item can be claimed. It gets another id then. */
  delayMs?: number;
}

/**
 * A work queue, which the other libraries and `oarlock queue` can use, too.
 *
 * One worker at a time has an item. If it dies, another one gets the item, so work may begin more than once. Write
 * results with the item's `complete`, or with the item as their guard.
 */
export interface Queue {
  /** Adds an item, and returns its id. */
  put(payload: Data, options?: ItemOptions): Promise<string>;
  /**
   * Calls `work` for one item after the other, also through outages, until the client shuts down. For several items at a
   * time, call it several times.
   *
   * If `work` returns, the item is complete. If it throws, the attempt has failed. During a shutdown, throw to give the
   * item back unfinished, which uses no attempt.
   */
  work(work: (item: QueueItem) => unknown, options?: WorkOptions): Promise<void>;
}

/** Runs a call of the program with the client's current state. */
export type CallRunner = <T>(task: (runtime: Runtime) => Promise<T>, signal?: AbortSignal) => Promise<T>;

export function openQueue(path: string, run: CallRunner): Queue {
  return {
    put: (payload, options = {}) =>
      run(async ({ transport }) => {
        const priority = Number(integer("priority", options.priority ?? 100, 0n, 255n));
        const request = {
          path,
          payload: encode(payload),
          priority,
          delay_ms: encodeDuration("delayMs", options.delayMs),
        };
        return (await writeWithOptions(transport, "Queues/Put", request, options)).id ?? "";
      }, options.signal),

    work: (work, options = {}) =>
      run((runtime) => {
        checkFunction("work", work);
        return new QueueWorker(runtime, path, options, work).run();
      }),
  };
}
