/** A claimed item of a queue, and the ways in which its claim ends. */

import { createHash } from "node:crypto";

import { FencedError, UnknownOutcomeError } from "../errors.js";
import { encodeOperation, type Operation } from "../keys/txn.js";
import type { ResponseOf } from "../messages.js";
import { type Hold, SessionHold } from "../session/hold.js";
import type { Session } from "../session/session.js";
import { decode, decodeText, toBigInt } from "../wire.js";

/** An item that this worker has claimed. It is a guard for writes. */
export interface QueueItem extends Hold {
  /** The item's id in its queue. */
  readonly id: string;
  /** The bytes of the content. */
  readonly payload: Buffer;
  /** The content, decoded as UTF-8. */
  readonly text: string;
  /** The number of this attempt, from 1. */
  readonly attempt: number;
  /**
   * Removes the item, and runs these operations in the same transaction, so that they happen exactly once.
   * It waits through outages, and throws a `FencedError` if the claim has ended.
   */
  complete(operations?: readonly Operation[]): Promise<void>;
  /** Sets the item aside as dead, even if it has attempts left. */
  reject(reason: string): Promise<void>;
}

export type ItemFields = NonNullable<ResponseOf<"Queues/Claim">["item"]>;

export class ClaimedItem extends SessionHold implements QueueItem {
  readonly id: string;
  readonly payload: Buffer;
  readonly attempt: number;
  /** True once the cluster is known to have ended the claim. */
  isFinished = false;
  readonly #session: Session;
  readonly #claim: object;
  readonly #mark: string;

  /** @param mark The value of the claim's key, which no other claim has. */
  constructor(session: Session, path: string, mark: string, fields: ItemFields) {
    super(
      session,
      { kind: "key", name: decodeText(fields.claim_key), token: toBigInt(fields.token) },
      session.runtime.stopping,
    );
    this.id = fields.id;
    this.payload = decode(fields.payload);
    this.attempt = fields.attempt;
    this.#session = session;
    this.#claim = { path, id: fields.id, token: fields.token };
    this.#mark = mark;
  }

  get text(): string {
    return this.payload.toString();
  }

  async complete(operations: readonly Operation[] = []): Promise<void> {
    await this.finish({ complete: { ops: operations.map(encodeOperation) } });
  }

  async reject(reason: string): Promise<void> {
    await this.finish({ reject: { reason: wellFormed(reason) } });
  }

  /** Ends the claim as `FinishItemRequest.how` says. To give up in an outage would have the work done twice. */
  async finish(how: object): Promise<void> {
    // If the program repeats a call, it gets the first outcome instead of a `FencedError`.
    const key = createHash("sha256")
      .update(JSON.stringify([this.#mark, how]))
      .digest();
    try {
      await this.#session.writeUntilDecided("Queues/Finish", { ...this.#claim, ...how }, key);
    } catch (error) {
      if (!this.#session.ended.aborted && !(error instanceof FencedError)) throw error;
      this.isFinished = true;
      this.lose("unobserved");
      if (error instanceof FencedError) throw error;
      throw new UnknownOutcomeError(`the session has ended before the cluster confirmed the end of item ${this.id}`);
    }
    this.isFinished = true;
    this.lose("released");
  }
}

/** Shortens a reason, and replaces halves of surrogate pairs, which the server's JSON parser refuses. */
export function wellFormed(reason: string): string {
  return Buffer.from(reason.slice(0, 4096)).toString();
}
