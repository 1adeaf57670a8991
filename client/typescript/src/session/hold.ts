/** Locks, leads, shards, items and runs, as far as the program uses all of them alike. */

import { FencedError, invalidArgument, type LossCause, NotHeldError } from "../errors.js";
import type { Generation } from "../transport/generation.js";
import { newController, onAbort } from "../waiting.js";
import { encode, integer } from "../wire.js";
import type { Session } from "./session.js";

/** A fencing token with its scope. The cluster rejects a write with this guard once the token is stale. */
export interface Guard {
  /** The kind of thing that the token belongs to. The claim of a queue's item is a key. */
  readonly kind: "lock" | "election" | "shard" | "key";
  /** The name of the lock, election, shard or key. */
  readonly name: string;
  /** The fencing token. Each later holder has a higher one. */
  readonly token: bigint;
  /** The pool of a shard. */
  readonly pool?: string;
}

/** Something that only this process has: a lock, a lead, a shard, an item or a run. Once it is lost, it stays lost. */
export interface Hold {
  /** The name of the lock, election or shard, or the key of an item's claim. */
  readonly name: string;
  /** The fencing token with its scope, also after a loss. You can pass it to another thread or process. */
  readonly guard: Guard;
  /** Aborts with a `NotHeldError` as soon as it is lost, may be lost, or is released. Work must then end at once. */
  readonly signal: AbortSignal;
  /** Aborts when work should end: at shutdown, at a loss, or when a shard must move. Until `signal`, it may write. */
  readonly stop: AbortSignal;
  /** The reason why it is lost; undefined while it is held. */
  readonly cause: LossCause | undefined;
  /**
   * Throws a `NotHeldError` if it is lost, or may be lost. It reads the clock and sends nothing, so call it often.
   * Unlike `signal`, it is right immediately after the event loop was blocked.
   */
  check(): void;
  /** Calls `check`, and returns the fencing token, with which other systems can refuse former holders. */
  token(): bigint;
  /** Returns the time for which it cannot expire, even if this process is cut off now; 0 if it is lost. */
  validForMs(): number;
}

const holdSignals = new WeakSet<AbortSignal>();

/** Returns true if a signal is that of a hold which is not lost, so that its caller is running work. */
export function isSignalOfWork(signal?: AbortSignal): boolean {
  return signal !== undefined && holdSignals.has(signal) && !signal.aborted;
}

/** The state of a hold. Create it while the session is valid. */
export class SessionHold implements Hold {
  readonly #session: Session;
  readonly #stopped = newController();
  readonly #lost = newController();
  readonly #unsubscribe: () => void;
  #cause?: LossCause;

  constructor(
    session: Session,
    readonly guard: Guard,
    stopSignal?: AbortSignal,
  ) {
    this.#session = session;
    this.#unsubscribe = onAbort([stopSignal], (reason) => this.#stopped.abort(reason));
    holdSignals.add(this.#lost.signal);
    session.holds.add(this);
  }

  get name(): string {
    return this.guard.name;
  }

  get signal(): AbortSignal {
    this.#session.validForMs();
    return this.#lost.signal;
  }

  get stop(): AbortSignal {
    this.#session.validForMs();
    return this.#stopped.signal;
  }

  get cause(): LossCause | undefined {
    this.#session.validForMs();
    return this.#cause;
  }

  check(): void {
    const cause = this.cause;
    if (cause) throw new NotHeldError(this.name, cause);
  }

  token(): bigint {
    this.check();
    return this.guard.token;
  }

  validForMs(): number {
    const left = this.#session.validForMs();
    return this.#cause ? 0 : left;
  }

  lose(cause: LossCause): void {
    if (this.#cause) return;
    this.#cause = cause;
    this.#unsubscribe();
    this.#session.holds.delete(this);
    this.#session.runtime.workEnded.notify();

    const error = new NotHeldError(this.name, cause);
    this.#lost.abort(error);
    this.#stopped.abort(error);
  }

  /** Keeps the guard from a new cluster. That begins with low revisions, so it may give the token to somebody else. */
  readonly checkGeneration = (generation: Generation): void => {
    if (generation.replacements === this.#session.generation.replacements) return;
    throw new FencedError(`${this.name} was held in a cluster that has been replaced`, "FENCED");
  };
}

export function encodeGuard(source: Hold | Guard): object {
  const { kind, name, token, pool = "" } = "guard" in source ? source.guard : source;
  if (!["lock", "election", "shard", "key"].includes(kind)) {
    throw invalidArgument("a guard must be a lock, lead, shard, item or run, or its property guard");
  }
  const scope = kind === "shard" ? { pool: encode(pool), shard: encode(name) } : encode(name);
  return { [kind]: scope, token: integer("token", token) };
}
