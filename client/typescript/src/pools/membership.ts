/** The membership in a pool: joining, following the instance's shards, and leaving. */

import { now } from "../clock.js";
import { hasCode, hasReason, messageOf } from "../errors.js";
import type { Method, ResponseOf } from "../messages.js";
import { passesByItself, type Runtime } from "../runtime.js";
import type { Session } from "../session/session.js";
import { awaitsNewFile } from "../transport/login.js";
import { abortable, deferred, ERROR_PAUSE_MS, keepProcessAlive, newController, Notifier, onAbort } from "../waiting.js";
import { retryPauseMs, settlesWithin, sleep, withAnySignal } from "../waiting.js";
import { decodeText, duration, encode } from "../wire.js";
import type { JoinOptions, PoolMember, Shard } from "./pool.js";
import { ShardRunner } from "./shard-runner.js";

const DRAIN_MS = 30_000;

export class Membership implements PoolMember {
  /** The session under which the instance has last joined. */
  session?: Session;
  /** Notified when a shard or its work has changed. */
  readonly changed = new Notifier();
  private readonly stopper = newController();
  /** Aborts when the remaining work must stop, and none may begin. */
  readonly stopped: AbortSignal = this.stopper.signal;
  private readonly unfollower = newController();
  private readonly names: object;
  private readonly title: string;
  private readonly runners = new Map<string, ShardRunner>();
  private readonly joined = deferred();
  private readonly left = deferred();
  private following?: Promise<void>;
  private hasStarted = false;
  private isMember = false;
  private isLeaving = false;
  private drainDeadline = Infinity;

  constructor(
    readonly runtime: Runtime,
    readonly pool: string,
    instance: string,
    readonly work: (shard: Shard) => unknown,
    readonly options: JoinOptions,
  ) {
    this.names = { pool: encode(pool), instance: encode(instance) };
    this.title = `the member ${instance} of ${pool}`;
  }

  /** Waits until the instance has joined, or waits only for its name, which an earlier process still has. */
  async open(): Promise<this> {
    const { runtime } = this;
    runtime.stopping.throwIfAborted();
    const free = runtime.reserve(this.title);
    const subscriptions = [
      // The other half of the time is for the work on shards that have not moved by then.
      onAbort([runtime.stopping], () => this.beginToLeave((runtime.shutdownDeadline - now()) / 2)),
      onAbort([runtime.closed], (reason) => this.stopper.abort(reason)),
    ];
    void keepProcessAlive(this.left.promise).then(() => [free, ...subscriptions].forEach((undo) => undo()));
    this.following = this.joinAndFollow();

    try {
      await abortable(this.joined.promise, runtime.stopping, this.options.signal);
      return this;
    } catch (error) {
      this.beginToLeave(0);
      // The program may correct the cause and join again at once, which needs the name.
      if (!this.hasStarted && !this.options.signal?.aborted) await settlesWithin(this.left.promise, ERROR_PAUSE_MS);
      throw error;
    }
  }

  async leave({ drainMs = DRAIN_MS } = {}): Promise<void> {
    this.beginToLeave(duration("drainMs", drainMs));
    await settlesWithin(this.left.promise, drainMs + 2 * this.runtime.settings.timeoutMs);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.leave();
  }

  /** Repeats a request of the instance until the cluster has decided it, or the session has ended. */
  send(session: Session, method: Method, fields: object = {}): Promise<void> {
    return session.insist(`send ${method} for ${this.title}`, async () => {
      try {
        await session.writeUntilDecided(method, { ...this.identity(session), ...fields });
      } catch (error) {
        // The state has changed, and the stream reports how.
        if (!hasCode(error, "POOL")) throw error;
      }
    });
  }

  private identity(session: Session): object {
    return { ...this.names, session: session.id };
  }

  private async joinAndFollow(): Promise<void> {
    const { runtime, options } = this;
    while (!this.isLeaving) {
      let pauseMs = retryPauseMs();
      try {
        const session = await abortable(runtime.session(), this.stopped);
        await session.writeUntilDecided("Pools/Join", {
          ...this.identity(session),
          address: options.address,
          zone: options.zone,
        });
        this.session = session;
        this.start();
        await withAnySignal([session.ended, this.unfollower.signal], (signal) => this.follow(session, signal));
      } catch (error) {
        if (this.isLeaving) return;
        if (hasReason(error, "INSTANCE_IN_USE")) this.start();
        if (!passesByItself(error)) {
          if (!this.hasStarted && !awaitsNewFile(error)) return this.joined.reject(error);
          runtime.log.warn(`${this.title} cannot join, and will try again: ${messageOf(error)}`);
          pauseMs = ERROR_PAUSE_MS / 2;
        }
      }
      await sleep(pauseMs, this.stopped);
    }
  }

  private start(): void {
    this.hasStarted = true;
    this.joined.resolve();
  }

  /** Applies the stream, until the instance is no longer a member under this session. */
  private async follow(session: Session, signal: AbortSignal): Promise<void> {
    const unsubscribe = session.changed.subscribe(() => this.runners.forEach((runner) => runner.wake()));
    this.isMember = true;
    try {
      for await (const message of session.follow("Pools/FollowMember", this.identity(session), signal)) {
        this.apply(message);
        if (!message.is_member) return;
      }
    } finally {
      unsubscribe();
      this.isMember = false;
      this.apply({ whole: true });
    }
  }

  private apply({ whole, shards = [] }: ResponseOf<"Pools/FollowMember">): void {
    const unreported = new Set(whole ? this.runners.values() : []);
    const added = new Map<string, ShardRunner>();
    for (const report of shards) {
      const name = decodeText(report.shard);
      const runner = this.runners.get(name) ?? new ShardRunner(this, name);
      if (!this.runners.has(name)) added.set(name, runner);
      this.runners.set(name, runner);
      unreported.delete(runner);
      runner.note(report);
    }
    for (const runner of unreported) runner.note({});

    // All reports are noted first, so that no work begins on a shard that the same message takes away again.
    for (const [name, runner] of added) void runner.run(() => this.runners.delete(name));
    this.changed.notify();
  }

  private beginToLeave(drainMs: number): void {
    this.drainDeadline = Math.min(this.drainDeadline, now() + drainMs);
    if (this.isLeaving) return;
    this.isLeaving = true;
    this.runtime.addCleanup(this.left.promise);
    void this.departAndLeave().finally(this.left.resolve);
  }

  private async departAndLeave(): Promise<void> {
    await this.runtime.runWork(async () => {
      try {
        await this.drain();
      } catch {
        // The shards move all the same when the instance leaves, only without a preparation.
      }
      this.stopper.abort();
    });
    // The stream stays open until here, so that work which is finishing still learns of a loss.
    const isIdle = () => ![...this.runners.values()].some((runner) => runner.isWorking);
    await this.changed.until(isIdle, Infinity, this.runtime.transport.closed);
    this.unfollower.abort();

    // A `Join` without an outcome could otherwise arrive after `Leave`.
    await this.following;
    if (this.session) await this.send(this.session, "Pools/Leave");
  }

  /** Lets the cluster move the shards. The stream reports each move, so the request need not wait. */
  private async drain(): Promise<void> {
    const { session, runtime } = this;
    const ownsNothing = () => ![...this.runners.values()].some((runner) => runner.epoch);
    // Without a valid session, the work has stopped already.
    while (session?.validForMs() && this.isMember && !this.stopped.aborted && now() < this.drainDeadline) {
      const timeoutMs = Math.min(this.drainDeadline - now(), runtime.settings.timeoutMs);
      const call = { timeoutMs, signal: this.stopped, outlastsPause: false };
      if ((await session.write("Departures/Depart", this.identity(session), call)).finished) return;
      if (await this.changed.until(ownsNothing, Math.min(this.drainDeadline - now(), ERROR_PAUSE_MS), this.stopped))
        return;
    }
  }
}
