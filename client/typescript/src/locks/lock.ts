/** Locks, semaphores and elections as the program sees them. */

import { type CallOptions, type SignalOptions, toCall } from "../call-options.js";
import { hasCode, hasReason, NotHeldError, SESSION_NOT_FOUND } from "../errors.js";
import { type Guard, type Hold, SessionHold } from "../session/hold.js";
import { abortable, keepProcessAlive } from "../waiting.js";
import { type Data, encode, encodeDuration, integer, PROCESS_NAME } from "../wire.js";
import { type Claim, ClaimTable } from "./claims.js";

/** A lock, a share of a semaphore, or the lead of an election. It stays taken until you release it, even after a loss. */
export interface Lock extends Hold, AsyncDisposable {
  /**
   * Releases the lock, or resigns. You may call it twice, and after a loss.
   *
   * @returns True if the cluster has confirmed it within the client's timeout. If not, the client keeps trying.
   */
  release(): Promise<boolean>;
  /** Replaces the leader's value, or the lock's metadata. */
  proclaim(value: Data, options?: CallOptions): Promise<void>;
}

/** The options of all requests for a lock or a lead. */
export interface AcquireOptions extends SignalOptions {
  /** The longest wait for other holders, after which the call throws a `TakenError`; 0 tries once. By default, no limit. */
  waitMs?: number;
  /** The time for which nobody else gets the lock after this client's session has expired. */
  lockDelayMs?: number;
}

/** The options of locks and semaphores. */
export interface LockOptions extends AcquireOptions {
  /** A note for operators. By default, this host and process. */
  metadata?: Data;
}

/** The options of `semaphore`. */
export interface SemaphoreOptions extends LockOptions {
  /** The largest sum of the holders' weights. All callers must give the same. */
  capacity: number;
  /** This holder's share. By default 1. */
  weight?: number;
}

/** The options of a candidate. */
export interface CampaignOptions extends AcquireOptions {
  /** The leader's value for observers, such as its address. */
  value?: Data;
  /** The candidate with the highest priority leads next. By default 0. */
  priority?: number;
  /** Takes the lead from a leader with a lower priority, instead of waiting for a vacancy. */
  preempt?: boolean;
}

/** A request for a lock, without its claim. */
export interface LockSpec {
  readonly name: string;
  readonly kind: "lock" | "election";
  readonly request: object;
  readonly preempts?: boolean;
}

const UINT32_MAX = 2n ** 32n - 1n;

export function lockSpec(name: string, options: LockOptions, shape: object = { kind: {} }): LockSpec {
  const request = {
    parts: [{ name: encode(name), mode: {}, ...shape }],
    metadata: encode(options.metadata ?? PROCESS_NAME),
    lock_delay_ms: encodeDuration("lockDelayMs", options.lockDelayMs),
  };
  return { name, kind: "lock", request };
}

export function readWriteSpec(name: string, mode: "SHARED" | "EXCLUSIVE", options: LockOptions): LockSpec {
  return lockSpec(name, options, { kind: { kind: "READ_WRITE" }, mode: { mode } });
}

export function semaphoreSpec(name: string, options: SemaphoreOptions): LockSpec {
  const capacity = integer("capacity", options.capacity, 1n, UINT32_MAX);
  const weight = integer("weight", options.weight ?? 1, 1n, BigInt(capacity));
  return lockSpec(name, options, { kind: { kind: "SEMAPHORE", capacity }, mode: { mode: "WEIGHT", weight } });
}

export function electionSpec(
  name: string,
  { value = "", priority = 0, preempt, lockDelayMs }: CampaignOptions,
): LockSpec {
  const { request } = lockSpec(name, { metadata: value, lockDelayMs }, { kind: { kind: "ELECTION" } });
  const rank = { priority: Number(integer("priority", priority, 0n, UINT32_MAX)), preempt };
  return { name, kind: "election", request: { ...request, ...rank }, preempts: preempt };
}

export class HeldLock extends SessionHold implements Lock {
  readonly #claim: Claim;

  constructor(claim: Claim, kind: Guard["kind"]) {
    super(claim.session, { kind, name: claim.name, token: claim.token }, claim.session.runtime.stopping);
    this.#claim = claim;
    const unsubscribe = claim.changed.subscribe(() => {
      if (!claim.loss && claim.token === this.guard.token) return;
      unsubscribe();
      this.lose(claim.loss ?? "unobserved");
      // The cluster has taken the lock away. A leader that was preempted must not stay in the queue.
      ClaimTable.of(claim.session).giveUp(claim);
    });
  }

  release(): Promise<boolean> {
    const claim = this.#claim;
    // The program loses the lock before the cluster hears of it.
    this.lose("released");
    ClaimTable.of(claim.session).giveUp(claim);
    return keepProcessAlive(claim.changed.until(() => claim.isGone, claim.session.runtime.settings.timeoutMs));
  }

  async proclaim(value: Data, options: CallOptions = {}): Promise<void> {
    this.check();
    const request = { held: { ...this.#claim.fields, token: this.guard.token.toString() }, metadata: encode(value) };
    try {
      const written = this.#claim.session.write("Locks/Proclaim", request, {
        ...toCall(options),
        outlastsPause: false,
      });
      await keepProcessAlive(abortable(written, options.signal));
    } catch (error) {
      if (!hasReason(error, "NOT_HELD") && !hasCode(error, SESSION_NOT_FOUND)) throw error;
      throw new NotHeldError(this.name, this.cause ?? "unobserved");
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }
}
