/** Copies of the cluster's state that a stream keeps current, and that answer without a request. */

import { now } from "./clock.js";
import { ClosedError, messageOf } from "./errors.js";
import type { Runtime } from "./runtime.js";
import { keepProcessAlive, newController, Notifier, onAbort } from "./waiting.js";
import type { CallSettings } from "./transport/call.js";

/** A cache, a resolver or a routing table. During an outage it keeps its content. Reads throw once it has stopped. */
export interface LiveView extends Disposable {
  /** Returns the time since the cluster last confirmed the content. */
  ageMs(): number;
  /** Waits for the next change of the content. */
  changed(options?: { signal?: AbortSignal }): Promise<void>;
  /** Stops following the cluster. */
  close(): void;
}

export abstract class View implements LiveView {
  hasContent = false;
  private readonly stopper = newController();
  /** Aborts with the error that reads throw from then on. */
  readonly stopped: AbortSignal = this.stopper.signal;
  private readonly changes = new Notifier();
  private confirmedAt = now();

  constructor(
    protected readonly runtime: Runtime,
    readonly name: string,
  ) {}

  /** Begins to follow the cluster, and waits for the first content. */
  async open({ signal, timeoutMs = this.runtime.settings.timeoutMs }: CallSettings): Promise<this> {
    this.runtime.views.add(this);
    void this.run();
    if (await this.changes.until(() => this.hasContent, timeoutMs, signal, this.stopped)) return this;

    try {
      signal?.throwIfAborted();
      this.stopped.throwIfAborted();
      throw this.runtime.transport.connector.timeoutError();
    } finally {
      this.close();
    }
  }

  ageMs(): number {
    return now() - this.confirmedAt;
  }

  async changed({ signal }: { signal?: AbortSignal } = {}): Promise<void> {
    await keepProcessAlive(this.changes.next(Infinity, signal, this.stopped));
    signal?.throwIfAborted();
    this.stopped.throwIfAborted();
  }

  close(): void {
    this.stopper.abort(new ClosedError(`the view of ${this.name} is closed`));
    this.runtime.views.delete(this);
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /** Loads the content, and applies changes until `stopped`. */
  protected abstract follow(): Promise<void>;

  protected confirm(): void {
    this.confirmedAt = now();
  }

  protected publish(): void {
    this.hasContent = true;
    this.confirm();
    this.changes.notify();
  }

  private async run(): Promise<void> {
    const unsubscribe = onAbort([this.runtime.closed], (reason) => this.stopper.abort(reason));
    try {
      await this.follow();
    } catch (error) {
      if (this.hasContent && !this.stopped.aborted)
        this.runtime.log.warn(`stopped following ${this.name}: ${messageOf(error)}`);
      this.stopper.abort(error);
    }
    unsubscribe();
  }
}
