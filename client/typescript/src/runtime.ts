/** The state that the parts of a client share: its transport, its session, its running work, and their end. */

import { now } from "./clock.js";
import { ClosedError, hasCode, InvalidError, isTemporary, SESSION_NOT_FOUND } from "./errors.js";
import type { Log } from "./log.js";
import { Session } from "./session/session.js";
import type { Settings } from "./settings/settings.js";
import { FIRST_ATTEMPT_MS } from "./transport/connector.js";
import { Transport } from "./transport/transport.js";
import type { View } from "./view.js";
import { ignore, newController, Notifier, settlesWithin } from "./waiting.js";

/** Returns true for the errors after which a loop simply tries again, if need be under a new session. */
export function passesByItself(error: unknown): boolean {
  return isTemporary(error) || hasCode(error, SESSION_NOT_FOUND);
}

export class Runtime {
  readonly transport: Transport;
  readonly log: Log;
  private readonly stopper = newController();
  private readonly closer = newController();
  /** Aborts when a shutdown begins, and at the latest with `closed`. */
  readonly stopping: AbortSignal = this.stopper.signal;
  readonly closed: AbortSignal = this.closer.signal;
  /** Notified when a function of the program has returned, or a hold is lost. */
  readonly workEnded = new Notifier();
  /** The views that the program has not closed. */
  readonly views = new Set<View>();
  /** The errors that have ended a `lead` or a queue's worker, until the program begins these again. */
  readonly failures = new Map<string, string>();
  /** The end of the shutdown's time; infinite before it has begun. */
  shutdownDeadline = Infinity;

  private current?: Session;
  private opening?: Promise<Session>;
  private runningWork = 0;
  /** Background jobs that should reach the cluster before the session is closed. */
  private readonly cleanups = new Set<Promise<unknown>>();
  private readonly reserved = new Set<string>();
  private shuttingDown?: Promise<boolean>;
  private closing?: Promise<void>;

  constructor(readonly settings: Settings) {
    this.log = settings.log;
    this.transport = new Transport(settings);
    this.transport.connector.generationChanged.subscribe(() => this.current?.end("expired"));
  }

  get sessionState(): "none" | "opening" | "valid" | "unconfirmed" | "closed" {
    if (this.closed.aborted) return "closed";
    if (this.current && !this.current.ended.aborted) return this.current.validForMs() > 0 ? "valid" : "unconfirmed";
    return this.opening || this.reserved.size > 0 ? "opening" : "none";
  }

  /** Returns the session, and opens one if there is none. */
  async session(): Promise<Session> {
    this.closed.throwIfAborted();
    if (this.current && !this.current.ended.aborted) return this.current;
    return (this.opening ??= this.openSession().finally(() => (this.opening = undefined)));
  }

  /** Runs work for which `shutdown` and `close` wait. */
  async runWork<T>(work: () => T | Promise<T>): Promise<T> {
    this.runningWork++;
    try {
      return await work();
    } finally {
      this.runningWork--;
      this.workEnded.notify();
    }
  }

  addCleanup(job: Promise<unknown>): void {
    this.cleanups.add(job);
    void job.catch(ignore).then(() => this.cleanups.delete(job));
  }

  /** Refuses a second object for one thing, which the cluster could not tell apart. Returns the function that frees it. */
  reserve(description: string): () => void {
    if (this.reserved.has(description))
      throw new InvalidError(`this client already has ${description}; close that first`);
    this.reserved.add(description);
    return () => this.reserved.delete(description);
  }

  shutdown(timeoutMs: number): Promise<boolean> {
    return (this.shuttingDown ??= this.stopWorkAndClose(timeoutMs));
  }

  close(timeoutMs: number): Promise<void> {
    return (this.closing ??= this.closeSession(now() + timeoutMs));
  }

  /** Ends everything at once, without a word to the cluster. */
  abandon(): void {
    this.refuseCalls();
    this.current?.end("closed");
    this.transport.close();
  }

  private async openSession(): Promise<Session> {
    const session = await Session.open(this);
    if (this.closed.aborted) session.end("closed");
    else if (session.generation !== this.transport.connector.generation) session.end("expired");
    return (this.current = session);
  }

  private async stopWorkAndClose(timeoutMs: number): Promise<boolean> {
    this.shutdownDeadline = now() + timeoutMs;
    this.stopper.abort(new ClosedError("the client is shutting down"));

    // A lock without a function counts as work until it is released or lost.
    const isIdle = () => this.runningWork === 0 && !this.current?.holds.size;
    if (await this.workEnded.until(isIdle, timeoutMs)) {
      await this.close(this.shutdownDeadline - now());
      return true;
    }
    // Closing the session would hand its locks and shards to others at once.
    this.log.warn("work is still running at the end of shutdown, so the session is left to expire");
    this.closing ??= Promise.resolve();
    this.abandon();
    return false;
  }

  private async closeSession(deadline: number): Promise<void> {
    this.refuseCalls();
    const session = this.current;
    if (!(await this.workEnded.until(() => this.runningWork === 0, deadline - now()))) {
      this.log.warn("work is still running at the end of close, so the session is left to expire");
    } else if (session && !session.ended.aborted) {
      // An outage must not use up the whole time: soon after its validity, the session expires anyway.
      const end = Math.min(
        deadline,
        now() + Math.min(session.validForMs() + FIRST_ATTEMPT_MS, this.settings.timeoutMs),
      );
      await settlesWithin(Promise.allSettled(this.cleanups), end - now());
      session.end("closed");

      const check = (generation: unknown) => generation === session.generation || this.closed.throwIfAborted();
      const call = { timeoutMs: Math.max(end - now(), FIRST_ATTEMPT_MS), check };
      await this.transport
        .repeatable("Sessions/Close", { session: session.id, secret: session.secret }, call)
        .catch(ignore);
    }
    this.abandon();
  }

  private refuseCalls(): void {
    const error = new ClosedError("the client is closed");
    this.closer.abort(error);
    // Holds are lost before they are asked to stop, or work would take the close for a shutdown, and go on writing.
    this.current?.loseHolds("closed");
    this.stopper.abort(error);
  }
}
