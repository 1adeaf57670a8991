/** The client of Oarlock for Node.js. Begin with `Client`. */

export type { CallOptions, SignalOptions, WriteOptions } from "./call-options.js";
export { Client } from "./client.js";
export {
  ClosedError,
  CompactedError,
  ExhaustedError,
  FencedError,
  InvalidError,
  type LossCause,
  NotHeldError,
  NotProposedError,
  OarlockError,
  RejectedError,
  TakenError,
  UnknownOutcomeError,
} from "./errors.js";
export type { Health } from "./health.js";
export type { Cache } from "./keys/cache.js";
export type { Entries, Entry } from "./keys/entry.js";
export type { EphemeralKey } from "./keys/ephemeral.js";
export type { RangeOptions, ReadOptions } from "./keys/reads.js";
export type { Condition, Operation, Txn, TxnResult } from "./keys/txn.js";
export type { Change, WatchOptions } from "./keys/watch.js";
export type { Leader, LeadOptions } from "./locks/elections.js";
export type { AcquireOptions, CampaignOptions, Lock, LockOptions, SemaphoreOptions } from "./locks/lock.js";
export type { Logger } from "./log.js";
export type { OnceOptions, Run } from "./once.js";
export type { JoinOptions, PoolMember, PoolOptions, Shard } from "./pools/pool.js";
export type { Routes, ShardOwner } from "./pools/routes.js";
export type { QueueItem } from "./queues/item.js";
export type { ItemOptions, Queue } from "./queues/queue.js";
export type { WorkOptions } from "./queues/worker.js";
export type { Instance, InstanceHealth, InstanceOptions } from "./registry/instance.js";
export type { Registration } from "./registry/registration.js";
export type { Resolver } from "./registry/resolver.js";
export type { Guard, Hold } from "./session/hold.js";
export type { ClientOptions, ClusterChange, ClusterOptions } from "./settings/options.js";
export type { LiveView } from "./view.js";
export type { Data } from "./wire.js";
