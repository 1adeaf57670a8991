/** Waits that end at a time limit or at a signal. None of them keeps the process alive, except `keepProcessAlive`. */

import { setMaxListeners } from "node:events";
import { clearTimeout, setInterval, setTimeout } from "node:timers";

import { now } from "./clock.js";

type Signals = (AbortSignal | undefined)[];
type Unsubscribe = () => void;

const LONGEST_TIMER_MS = 2 ** 31 - 1;
/** Pause after an error that only an operator can repair, such as a missing permission. */
export const ERROR_PAUSE_MS = 1000;

export function ignore(): void {
  // The caller's comment or the context says why nothing needs to be done.
}

export function randomBetween(lowest: number, highest: number): number {
  return lowest + Math.random() * (highest - lowest);
}

export function retryPauseMs(): number {
  return randomBetween(25, 75);
}

/** Returns a controller whose signal may have any number of listeners. */
export function newController(): AbortController {
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  return controller;
}

/**
 * Calls `listener` for each signal that aborts, or has aborted. Unlike `AbortSignal.any` in Node 20, it leaves nothing
 * behind in a signal that lives long.
 */
export function onAbort(signals: Signals, listener: (reason: unknown) => void): Unsubscribe {
  const handle = (event: Event) => listener((event.target as AbortSignal).reason);
  for (const signal of signals) {
    if (signal?.aborted) listener(signal.reason);
    else signal?.addEventListener("abort", handle);
  }
  return () => signals.forEach((signal) => signal?.removeEventListener("abort", handle));
}

/** Runs a task with a signal that aborts with the first of `signals`. */
export async function withAnySignal<T>(signals: Signals, task: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const controller = newController();
  const unsubscribe = onAbort(signals, (reason) => controller.abort(reason));
  return task(controller.signal).finally(unsubscribe);
}

export interface Deferred<T> {
  readonly promise: Promise<T>;
  readonly resolve: (value: T) => void;
  readonly reject: (reason: unknown) => void;
}

/** Returns a promise with its functions. It may be rejected when nobody waits for it any more. */
export function deferred<T = void>(): Deferred<T> {
  let functions!: Omit<Deferred<T>, "promise">;
  const promise = new Promise<T>((resolve, reject) => (functions = { resolve, reject }));
  promise.catch(ignore);
  return { promise, ...functions };
}

/** Rejects with the reason of a signal that aborts first. The promise's work goes on. */
export function abortable<T>(promise: Promise<T>, ...signals: Signals): Promise<T> {
  return new Promise((resolve, reject) => {
    const unsubscribe = onAbort(signals, reject);
    void promise.then(resolve, reject).finally(unsubscribe);
  });
}

/** Returns true if `subscribe` calls back before the time is over or a signal aborts. */
async function happens(subscribe: (done: () => void) => Unsubscribe, ms: number, signals: Signals): Promise<boolean> {
  const { promise, resolve } = deferred<boolean>();
  const delay = Math.max(Math.ceil(ms), 0);
  const timer = delay > LONGEST_TIMER_MS ? undefined : setTimeout(resolve, delay, false).unref();
  const subscriptions = [subscribe(() => resolve(true)), onAbort(signals, () => resolve(false))];

  const hasHappened = await promise;
  clearTimeout(timer);
  subscriptions.forEach((unsubscribe) => unsubscribe());
  return hasHappened;
}

/** Returns when the time is over, or early when a signal aborts. */
export async function sleep(ms: number, ...signals: Signals): Promise<void> {
  await happens(() => ignore, ms, signals);
}

/** Returns true if the promise is fulfilled or rejected before the time is over or a signal aborts. */
export function settlesWithin(promise: Promise<unknown>, ms: number, ...signals: Signals): Promise<boolean> {
  const subscribe = (done: () => void) => {
    promise.then(done, done);
    return ignore;
  };
  return happens(subscribe, ms, signals);
}

/** A condition variable. */
export class Notifier {
  private readonly listeners = new Set<() => void>();

  notify(): void {
    for (const listener of [...this.listeners]) listener();
  }

  subscribe(listener: () => void): Unsubscribe {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }

  /** Returns true at the next notification, and false if the time is over or a signal aborts first. */
  next(ms: number, ...signals: Signals): Promise<boolean> {
    return happens((done) => this.subscribe(done), ms, signals);
  }

  /** Returns true as soon as the condition holds, and false if the time is over or a signal aborts first. */
  async until(condition: () => boolean, ms: number, ...signals: Signals): Promise<boolean> {
    const deadline = now() + ms;
    while (!condition()) {
      if (!(await this.next(deadline - now(), ...signals))) return condition();
    }
    return true;
  }
}

const processAnchor = setInterval(ignore, LONGEST_TIMER_MS).unref();
let pendingCalls = 0;

/** Keeps Node from exiting while the program waits for a call. The client's sockets and timers do not. */
export async function keepProcessAlive<T>(promise: Promise<T>): Promise<T> {
  if (pendingCalls++ === 0) processAnchor.ref();
  try {
    return await promise;
  } finally {
    if (--pendingCalls === 0) processAnchor.unref();
  }
}
