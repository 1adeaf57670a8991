/** The session: the time for which it is certainly alive, and the calls that name it. */

import { randomUUID } from "node:crypto";

import { now } from "../clock.js";
import { hasCode, isTemporary, type LossCause, messageOf, RejectedError, SESSION_NOT_FOUND } from "../errors.js";
import type { Message, Method, ResponseOf } from "../messages.js";
import type { Runtime } from "../runtime.js";
import { follow } from "../transport/follow.js";
import type { Generation } from "../transport/generation.js";
import type { WriteSettings } from "../transport/transport.js";
import { ERROR_PAUSE_MS, newController, Notifier, retryPauseMs, sleep } from "../waiting.js";
import type { Data } from "../wire.js";
import type { SessionHold } from "./hold.js";
import { KeepAlives } from "./keep-alives.js";

/** Longest sleep of the timer. It is the delay with which a loss is reported after the machine was suspended. */
const TIMER_SLICE_MS = 250;

export class Session {
  readonly id: string;
  readonly secret: string;
  readonly timeoutMs: number;
  readonly holds = new Set<SessionHold>();
  /** Notified when validity begins or returns, and at the session's end. */
  readonly changed = new Notifier();
  private readonly ender = newController();
  readonly ended: AbortSignal = this.ender.signal;
  private readonly clusterId?: string;
  /** Only a keep-alive gives validity, because after a failover the cluster promises nothing for a while. */
  private validUntil = 0;
  private wasValid = false;

  private constructor(
    readonly runtime: Runtime,
    readonly generation: Generation,
    opened: ResponseOf<"Sessions/Open">,
  ) {
    this.id = opened.session;
    this.secret = opened.secret;
    this.timeoutMs = Number(opened.timeout_ms);
    this.clusterId = opened.header?.cluster_id;
    void this.reportLosses();
    void new KeepAlives(this).run();
  }

  static async open(runtime: Runtime): Promise<Session> {
    // If a response is lost, its session owns nothing and expires.
    let generation!: Generation;
    const request = { timeout_ms: runtime.settings.sessionTimeoutMs };
    const call = { signal: runtime.closed, check: (used: Generation) => (generation = used) };
    const opened = await runtime.transport.repeatable("Sessions/Open", request, call);
    return new Session(runtime, generation, opened);
  }

  /** Reads the clock, and returns the time for which the session is certainly alive. */
  validForMs(): number {
    const left = this.validUntil - now();
    if (left > 0) return left;
    if (this.wasValid) {
      this.wasValid = false;
      this.runtime.log.warn(
        `the cluster has not confirmed session ${this.id} in time; its locks and shards count as lost`,
      );
      this.loseHolds("unconfirmed");
    }
    return 0;
  }

  extendValidity(until: number): void {
    // If validity has run out before this response, holds are lost, even if the timer has not noticed yet.
    this.validForMs();
    if (this.ended.aborted) return;
    this.validUntil = Math.max(this.validUntil, until);
    if (this.wasValid || this.validUntil <= now()) return;
    this.wasValid = true;
    this.changed.notify();
  }

  loseHolds(cause: LossCause): void {
    for (const hold of [...this.holds]) hold.lose(cause);
  }

  end(cause: "expired" | "closed"): void {
    if (this.ended.aborted) return;
    if (cause === "expired") this.runtime.log.warn(`session ${this.id} has expired`);
    this.wasValid = false;
    this.validUntil = 0;
    this.loseHolds(cause);
    this.ender.abort(new RejectedError("the session has ended", SESSION_NOT_FOUND));
    this.changed.notify();
  }

  /** Keeps the session's id from a restored or new cluster, where it may be another client's. */
  readonly checkGeneration = (generation: Generation): void => {
    if (generation !== this.generation) this.end("expired");
    this.ended.throwIfAborted();
  };

  /** Ends the session if a message comes from another site's timeline, which may lack the session's locks. */
  checkCluster(message: Message): void {
    if ((message.header?.cluster_id ?? this.clusterId) !== this.clusterId) this.end("expired");
  }

  checkError(error: unknown): void {
    if (hasCode(error, SESSION_NOT_FOUND)) this.end("expired");
  }

  /** Makes a write that names this session. */
  async write<M extends Method>(method: M, request: object, settings: WriteSettings = {}): Promise<ResponseOf<M>> {
    const check = (generation: Generation) => {
      this.checkGeneration(generation);
      settings.check?.(generation);
    };
    try {
      const call = { signal: this.ended, outlastsPause: true, ...settings, check };
      const response = await this.runtime.transport.write(method, request, call);
      this.checkCluster(response);
      return response;
    } catch (error) {
      this.checkError(error);
      throw error;
    }
  }

  /**
   * Repeats a write until it succeeds, fails for good, or the session ends. All copies have one idempotency key, so none
   * can take effect afterwards.
   */
  async writeUntilDecided<M extends Method>(
    method: M,
    request: object,
    key: Data = randomUUID(),
  ): Promise<ResponseOf<M>> {
    for (;;) {
      try {
        return await this.write(method, request, { key });
      } catch (error) {
        this.ended.throwIfAborted();
        if (!isTemporary(error)) throw error;
      }
      await sleep(retryPauseMs(), this.ended);
    }
  }

  /** Repeats a step until it succeeds or the session ends. To give up would block others as long as the client lives. */
  async insist(description: string, step: () => Promise<unknown>): Promise<void> {
    while (!this.ended.aborted) {
      try {
        await step();
        return;
      } catch (error) {
        this.checkError(error);
        if (!this.ended.aborted)
          this.runtime.log.warn(`cannot ${description}, and will try again: ${messageOf(error)}`);
      }
      await sleep(ERROR_PAUSE_MS, this.ended);
    }
  }

  /** Yields the messages of a stream that names this session, and whose first message has the whole state. */
  async *follow<M extends Method>(
    method: M,
    request: object,
    signal: AbortSignal = this.ended,
  ): AsyncGenerator<ResponseOf<M>, void> {
    const settings = { signal, check: this.checkGeneration, request: () => request };
    try {
      for await (const message of follow(this.runtime.transport, method, settings)) {
        this.checkCluster(message);
        this.ended.throwIfAborted();
        yield message;
      }
    } catch (error) {
      this.checkError(error);
      throw error;
    }
  }

  private async reportLosses(): Promise<void> {
    while (!this.ended.aborted) {
      await sleep(Math.min(this.validForMs() || TIMER_SLICE_MS, TIMER_SLICE_MS), this.ended);
    }
  }
}
