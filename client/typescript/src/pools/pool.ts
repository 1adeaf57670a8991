/** Pools of shards as the program sees them, and their creation. */

import { type CallOptions, type SignalOptions, toCall } from "../call-options.js";
import { invalidArgument } from "../errors.js";
import type { Hold } from "../session/hold.js";
import type { Transport } from "../transport/transport.js";
import { encode, integer } from "../wire.js";

/** The options of `createPool`: either `slots` or `shards`. `oarlock pool` sets a pool's policy. */
export interface PoolOptions extends CallOptions {
  /** A fixed number of shards, named `"0"`, `"1"` and so on. */
  slots?: number;
  /** The names of the shards. */
  shards?: readonly string[];
}

/** The options of `joinPool`. Its `signal` ends only the wait for the first join. */
export interface JoinOptions extends SignalOptions {
  /** Gets ready for a shard that will move here, for example by filling a cache, while its old owner still works. */
  prepare?: (shard: string, signal: AbortSignal) => unknown;
  /** The address that routing tables show for this instance. */
  address?: string;
  /** The failure domain, such as a rack or an availability zone. */
  zone?: string;
}

/** A shard that this instance owns, until its work returns. Its token is its epoch. */
export type Shard = Hold;

/** An instance in a pool. It joins again after its session has expired, and keeps the process alive until it leaves. */
export interface PoolMember extends AsyncDisposable {
  /** Lets the cluster move the shards for up to `drainMs`, by default 30,000. Then stops the other work, and leaves. */
  leave(options?: { drainMs?: number }): Promise<void>;
}

export async function createPool(transport: Transport, name: string, options: PoolOptions): Promise<void> {
  const { slots, shards } = options;
  if ((slots === undefined) === (shards === undefined)) throw invalidArgument("a pool needs either slots or shards");

  const pool = encode(name);
  const kind = slots === undefined ? { named: true } : { slots: Number(integer("slots", slots, 1n, 2n ** 32n - 1n)) };
  const names = shards?.map((shard) => ({ shard: encode(shard) }));
  await transport.write("Pools/Create", { pool, shards: kind }, toCall(options));
  if (names?.length) await transport.write("Pools/AddShards", { pool, shards: names }, toCall(options));
}
