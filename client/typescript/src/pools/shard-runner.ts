/**
 * The activities of one shard: the program's `prepare` and `work`, and the requests that follow them.
 *
 * One loop runs them in turn. So work never runs twice at once, and a shard is released only after its work has returned.
 */

import { messageOf } from "../errors.js";
import type { Method, ShardState } from "../messages.js";
import { SessionHold } from "../session/hold.js";
import type { Session } from "../session/session.js";
import { Notifier, onAbort, sleep } from "../waiting.js";
import { encode, toBigInt } from "../wire.js";
import type { Membership } from "./membership.js";

/** Time before a function of the program is called again, if it has returned or failed although it is still needed. */
const RESTART_PAUSE_MS = 1000;

export class ShardRunner {
  /** The epoch under which the instance owns the shard; 0 if it does not. */
  epoch = 0n;
  private isPreparing = false;
  private owesReady = false;
  /** The last epoch that was asked to drain, and the last whose release the cluster has answered. */
  private drainedEpoch = 0n;
  private releasedEpoch = 0n;
  /** The call of the program that runs now. A preparation has no hold. */
  private job?: { stopper: AbortController; hold?: SessionHold };
  private readonly changed = new Notifier();

  constructor(
    private readonly member: Membership,
    private readonly name: string,
  ) {}

  get isWorking(): boolean {
    return this.job !== undefined;
  }

  note({ owned_epoch: owned, draining_epoch: draining, preparing = false, lost = "unobserved" }: ShardState): void {
    this.epoch = toBigInt(owned ?? draining);
    this.isPreparing = this.owesReady = preparing;
    if (draining) this.drainedEpoch = this.epoch;

    const { stopper, hold } = this.job ?? {};
    if (hold && hold.guard.token !== this.epoch) hold.lose(lost.toLowerCase());
    if (draining || (!this.epoch && !preparing)) stopper?.abort();
    this.changed.notify();
  }

  wake(): void {
    this.changed.notify();
  }

  /** Returns when the shard no longer concerns the instance. `onEnd` runs before any further report can arrive. */
  async run(onEnd: () => void): Promise<void> {
    while (this.epoch || this.isPreparing) {
      const { session, stopped } = this.member;
      const isDrained = this.epoch !== 0n && this.epoch === this.drainedEpoch;
      if (!session || session.ended.aborted || stopped.aborted) {
        await this.changed.next(Infinity);
      } else if (this.owesReady) {
        await this.prepare(session);
      } else if (isDrained && this.epoch !== this.releasedEpoch) {
        // The epoch is released even if the move was cancelled meanwhile. An earlier `Release` could still arrive.
        await this.release(session, this.epoch);
      } else if (this.epoch && !isDrained && session.validForMs() > 0) {
        await this.work(session);
      } else {
        await this.changed.next(Infinity);
      }
    }
    onEnd();
  }

  private async prepare(session: Session): Promise<void> {
    const { prepare } = this.member.options;
    const stopper = new AbortController();
    if (prepare && !(await this.runJob("preparing for", { stopper }, () => prepare(this.name, stopper.signal)))) {
      return sleep(RESTART_PAUSE_MS, stopper.signal, this.member.stopped);
    }
    if (!this.owesReady || stopper.signal.aborted) return;
    this.owesReady = false;
    await this.report(session, "Pools/Ready", encode(this.name));
  }

  private async work(session: Session): Promise<void> {
    const stopper = new AbortController();
    const hold = new SessionHold(
      session,
      { kind: "shard", name: this.name, token: this.epoch, pool: this.member.pool },
      stopper.signal,
    );
    await this.runJob("the work on", { stopper, hold }, () => this.member.work(hold));

    const isStillNeeded = !hold.stop.aborted;
    hold.lose("released");
    if (isStillNeeded) await this.changed.until(() => [this.drainedEpoch, 0n].includes(this.epoch), RESTART_PAUSE_MS);
  }

  /** Returns true if the program's function has not thrown. */
  private async runJob(
    description: string,
    job: NonNullable<ShardRunner["job"]>,
    call: () => unknown,
  ): Promise<boolean> {
    const { runtime, stopped, changed } = this.member;
    const unsubscribe = onAbort([stopped], (reason) => job.stopper.abort(reason));
    this.job = job;
    try {
      await runtime.runWork(call);
      return true;
    } catch (error) {
      // After `stop`, an error is just the way in which the function has noticed it.
      const isExpected = (job.hold?.stop ?? job.stopper.signal).aborted;
      if (!isExpected)
        runtime.log.warn(`${description} shard ${this.name} of ${this.member.pool} has failed: ${messageOf(error)}`);
      return false;
    } finally {
      unsubscribe();
      this.job = undefined;
      changed.notify();
    }
  }

  private async release(session: Session, epoch: bigint): Promise<void> {
    await this.report(session, "Pools/Release", { shard: encode(this.name), epoch: epoch.toString() });
    this.releasedEpoch = epoch;
  }

  private report(session: Session, method: Method, shard: unknown): Promise<void> {
    return this.member.send(session, method, { shards: [shard] });
  }
}
