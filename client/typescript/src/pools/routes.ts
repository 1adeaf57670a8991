/** A copy of the owners of a pool's shards. */

import { hasReason } from "../errors.js";
import type { RouteChange, RouteMember, RouteTable, ShardRoute } from "../messages.js";
import { follow } from "../transport/follow.js";
import { type LiveView, View } from "../view.js";
import { ERROR_PAUSE_MS, sleep } from "../waiting.js";
import { decodeText, encode, toBigInt } from "../wire.js";

/** The instance that owns a shard. */
export interface ShardOwner {
  /** The instance's name. */
  readonly instance: string;
  /** The address with which it has joined. */
  readonly address: string;
  /** The zone with which it has joined. */
  readonly zone: string;
  /** The fencing token of its ownership. */
  readonly epoch: bigint;
}

/** The owners of a pool's shards, which follow the cluster. */
export interface Routes extends LiveView {
  /** The number of slots; 0 if the shards have names. The other libraries map a key to `XXH3_64(key) % slots`. */
  readonly slots: number;
  /** Returns the owner of a shard or a slot, if it has one now. */
  owner(shard: string | number): ShardOwner | undefined;
}

/** The member sends a sign of life about every 5 s. */
const SILENCE_MS = 15_000;

export class RoutesView extends View implements Routes {
  slots = 0;
  /** Both tables have their names in base64. */
  private members = new Map<string | undefined, RouteMember>();
  private shards = new Map<string | undefined, ShardRoute>();

  owner(shard: string | number): ShardOwner | undefined {
    this.stopped.throwIfAborted();
    const { instance, epoch } = this.shards.get(encode(String(shard))) ?? {};
    if (!instance) return undefined;
    const { address = "", zone = "" } = this.members.get(instance) ?? {};
    return { instance: decodeText(instance), address, zone, epoch: toBigInt(epoch) };
  }

  protected async follow(): Promise<void> {
    const settings = { signal: this.stopped, silenceMs: SILENCE_MS, request: () => ({ pool: encode(this.name) }) };
    for (;;) {
      try {
        for await (const { table, changes } of follow(this.runtime.transport, "Pools/Route", settings)) {
          const replacement = table ?? changes?.founded;
          if (replacement) this.replace(replacement);
          changes?.changes?.forEach((change) => this.apply(change));
          if (table ?? changes) this.publish();
          else this.confirm();
        }
      } catch (error) {
        if (!this.hasContent || !hasReason(error, "POOL_NOT_FOUND")) throw error;
        // The pool was deleted while the stream was disconnected. It may be created again.
        this.replace({});
        this.publish();
        await sleep(ERROR_PAUSE_MS, this.stopped);
      }
    }
  }

  private replace({ slots = 0, members = [], shards = [] }: RouteTable): void {
    this.slots = slots;
    this.members = new Map(members.map((member) => [member.instance, member]));
    this.shards = new Map(shards.map((route) => [route.shard, route]));
  }

  private apply(change: RouteChange): void {
    if (change.member) this.members.set(change.member.instance, change.member);
    else if (change.member_gone) this.members.delete(change.member_gone);
    else if (change.owner) this.shards.set(change.owner.shard, change.owner);
    else if (change.shard_gone) this.shards.delete(change.shard_gone);
    else if (change.pool_gone) this.replace({});
  }
}
