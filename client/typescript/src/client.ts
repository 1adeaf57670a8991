/** The client: the entrance to all calls. */

import { type CallOptions, type SignalOptions, toCall, type WriteOptions, writeWithOptions } from "./call-options.js";
import { InvalidError } from "./errors.js";
import { type Health, healthOf } from "./health.js";
import { type Cache, CacheView } from "./keys/cache.js";
import type { Entries, Entry } from "./keys/entry.js";
import { type EphemeralKey, KeptKey } from "./keys/ephemeral.js";
import { countKeys, type RangeOptions, readKey, type ReadOptions, readPrefix } from "./keys/reads.js";
import { rangeToDelete, runTxn, type Txn, type TxnResult } from "./keys/txn.js";
import { type Change, watchKeys, type WatchOptions } from "./keys/watch.js";
import { acquire, withLock } from "./locks/acquire.js";
import { checkToken, lead, type Leader, type LeadOptions, observeLeaders, readLeader } from "./locks/elections.js";
import { electionSpec, lockSpec, readWriteSpec, semaphoreSpec } from "./locks/lock.js";
import type { CampaignOptions, Lock, LockOptions, SemaphoreOptions } from "./locks/lock.js";
import { JobRun, type OnceOptions, type Run } from "./once.js";
import { Membership } from "./pools/membership.js";
import { createPool, type JoinOptions, type PoolMember, type PoolOptions, type Shard } from "./pools/pool.js";
import { type Routes, RoutesView } from "./pools/routes.js";
import { openQueue, type Queue } from "./queues/queue.js";
import type { InstanceOptions } from "./registry/instance.js";
import { KeptInstance, type Registration } from "./registry/registration.js";
import { type Resolver, ResolverView } from "./registry/resolver.js";
import { Runtime } from "./runtime.js";
import type { Guard, Hold } from "./session/hold.js";
import type { ClientOptions } from "./settings/options.js";
import { resolveSettings, type Settings } from "./settings/settings.js";
import { isFromEnvironment, redirect, testTarget } from "./settings/test-target.js";
import type { Transport } from "./transport/transport.js";
import { abortable, keepProcessAlive, newController, onAbort } from "./waiting.js";
import { checkFunction, type Data, duration, encode, keyRange, revisionOf } from "./wire.js";

/** Below the 30 s after which Kubernetes kills a pod. */
const SHUTDOWN_TIMEOUT_MS = 25_000;

/**
 * A client of one Oarlock cluster. Create one for your process. It connects at its first call.
 *
 * It retries a failed call at other members until its timeout, and never applies a write twice. It opens a session when
 * it needs one, and another when that has expired. A call that you wait for keeps the process alive; an idle client does
 * not.
 */
export class Client implements AsyncDisposable {
  readonly #settings: Settings;
  readonly #isFromEnvironment: boolean;
  #runtime: Runtime;
  /** The test cluster that `#runtime` uses instead of the settings. */
  #testEndpoint?: string;
  #wasReady = false;

  /** Throws an `InvalidError` if a setting is wrong. */
  constructor(options: ClientOptions = {}) {
    this.#settings = resolveSettings(options);
    this.#isFromEnvironment = isFromEnvironment(options);
    this.#runtime = new Runtime(this.#settings);
  }

  // Scheduled jobs

  /**
   * Runs `work` unless it has succeeded for this slot, in any process. Call it in every replica, with the scheduled time
   * as the slot. While another replica runs it, the call waits, and takes over if that one throws or dies.
   *
   * @returns True if this call has run the work, and false if it was done before.
   */
  once(name: string, slot: string, work: (run: Run) => unknown, options: OnceOptions = {}): Promise<boolean> {
    return this.#run((runtime) => new JobRun(runtime, name, slot, options).run(work));
  }

  // Keys

  /** Returns the entry of a key, or undefined if it is absent. */
  get(key: Data, options: ReadOptions = {}): Promise<Entry | undefined> {
    return this.#request(options, (transport) => readKey(transport, key, options));
  }

  /** Returns all keys with a prefix, at one revision. */
  range(prefix: Data, options: RangeOptions = {}): Promise<Entries> {
    return this.#request(options, (transport) => readPrefix(transport, prefix, options));
  }

  /** Returns the number of keys with a prefix. */
  count(prefix: Data, options: ReadOptions = {}): Promise<number> {
    return this.#request(options, (transport) => countKeys(transport, prefix, options));
  }

  /** Writes a key, and returns the revision of the write. */
  put(key: Data, value: Data, options: WriteOptions = {}): Promise<bigint> {
    return this.#request(options, async (transport) => {
      return revisionOf(
        await writeWithOptions(transport, "Kv/Put", { key: encode(key), value: encode(value) }, options),
      );
    });
  }

  /** Deletes a key. Returns false if it was absent. */
  delete(key: Data, options: WriteOptions = {}): Promise<boolean> {
    return this.#request(options, async (transport) => {
      return Boolean((await writeWithOptions(transport, "Kv/Delete", { range: keyRange(key) }, options)).deleted);
    });
  }

  /** Deletes all keys with a prefix, which must not be empty. Returns their number. */
  deletePrefix(prefix: Data, options: WriteOptions = {}): Promise<number> {
    return this.#request(options, async (transport) => {
      return Number(
        (await writeWithOptions(transport, "Kv/Delete", { range: rangeToDelete(prefix) }, options)).deleted ?? 0,
      );
    });
  }

  /** Adds to the decimal number in a key, and returns the sum. An absent key counts as 0. */
  async add(key: Data, delta: number | bigint = 1, options: WriteOptions = {}): Promise<bigint> {
    const { results: [sum] = [], revision } = await this.txn({ then: [{ add: key, delta }] }, options);
    if (typeof sum === "bigint") return sum;
    throw new InvalidError(`idempotencyKey names another write, which happened at revision ${revision}`);
  }

  /** Writes a key if its last change has this revision; 0 means that it is absent. Returns false if not. */
  async cas(key: Data, modRevision: bigint, value: Data, options: WriteOptions = {}): Promise<boolean> {
    return (await this.txn({ when: [{ key, modRevision }], then: [{ put: key, value }] }, options)).succeeded;
  }

  /** Runs a transaction. */
  txn(txn: Txn, options: WriteOptions = {}): Promise<TxnResult> {
    return this.#request(options, (transport) => runTxn(transport, txn, options));
  }

  /** Writes a key that exists while this client does. */
  ephemeral(key: Data, value: Data): Promise<EphemeralKey> {
    return this.#run((runtime) => new KeptKey(runtime, key, value).open());
  }

  /**
   * Yields the changes of the keys with a prefix, those of one revision at a time. It resumes after outages without gaps
   * or repeats, and throws a `CompactedError` if it cannot. It ends when the client closes.
   */
  watch(prefix: Data, options: WatchOptions = {}): AsyncGenerator<Change[], void> {
    // The stream opens at its first `next()`. By then, `after` may be a revision of a cluster that has been replaced.
    const { connector } = this.#runtime.transport;
    const present = connector.generation;
    return this.#stream(options, (transport, signal) => {
      const generation = transport.connector === connector ? present : undefined;
      return watchKeys(transport, prefix, options, { signal, generation });
    });
  }

  /** Loads the keys with a prefix, and keeps them current. */
  cache(prefix: Data, options: CallOptions = {}): Promise<Cache> {
    return this.#run((runtime) => new CacheView(runtime, prefix).open(toCall(options)));
  }

  // Locks and elections

  /**
   * Waits for a lock, also through outages. Locks are not reentrant: two calls of one client exclude each other.
   *
   * A shutdown refuses new locks. Running work still gets one if it passes the `signal` of its own hold.
   */
  lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return this.#run((runtime) => acquire(runtime, lockSpec(name, options), options));
  }

  /** Runs `work` under a lock, and releases it. Throws a `NotHeldError` if the lock was lost meanwhile. */
  withLock<T>(name: string, work: (lock: Lock) => T | Promise<T>, options: LockOptions = {}): Promise<T> {
    return this.#run((runtime) => withLock(runtime, lockSpec(name, options), options, work));
  }

  /** Waits for a read/write lock, which it shares with other readers. */
  readLock(name: string, options: LockOptions = {}): Promise<Lock> {
    return this.#run((runtime) => acquire(runtime, readWriteSpec(name, "SHARED", options), options));
  }

  /** Waits for the whole of a read/write lock. */
  writeLock(name: string, options: LockOptions = {}): Promise<Lock> {
    return this.#run((runtime) => acquire(runtime, readWriteSpec(name, "EXCLUSIVE", options), options));
  }

  /** Waits for a share of a semaphore. */
  semaphore(name: string, options: SemaphoreOptions): Promise<Lock> {
    return this.#run((runtime) => acquire(runtime, semaphoreSpec(name, options), options));
  }

  /**
   * Runs `work` whenever this process is the leader. After a loss or an error, it waits for `work`, resigns, logs, and
   * campaigns again after a pause that grows from 0.5 to 30 s.
   *
   * It ends at shutdown, or when `work` returns while it still leads. It throws only for an invalid argument or `signal`.
   */
  lead(name: string, work: (lead: Lock) => unknown, options: LeadOptions = {}): Promise<void> {
    return this.#run((runtime) => lead(runtime, name, options, work));
  }

  /** Waits until this process leads an election, for one term. Most programs want `lead`. */
  campaign(name: string, options: CampaignOptions = {}): Promise<Lock> {
    return this.#run((runtime) => acquire(runtime, electionSpec(name, options), options));
  }

  /** Returns the leader of an election, or undefined during a vacancy. */
  leader(name: string, options: CallOptions = {}): Promise<Leader | undefined> {
    return this.#request(options, (transport) => readLeader(transport, name, options));
  }

  /** Yields the present leader, and then each change until the client closes. A vacancy is undefined. */
  observe(name: string, options: SignalOptions = {}): AsyncGenerator<Leader | undefined, void> {
    return this.#stream(options, (transport, signal) => observeLeaders(transport, name, signal));
  }

  /** Asks the cluster whether a fencing token is current. */
  checkToken(guard: Hold | Guard, options: CallOptions = {}): Promise<boolean> {
    return this.#request(options, (transport) => checkToken(transport, guard, options));
  }

  // Queues, pools and services

  /** Returns the queue whose keys begin with `path`. It need not be created. */
  queue(path: string): Queue {
    return openQueue(path, (task, signal) => this.#run(task, signal));
  }

  /** Creates a pool of shards, unless an equal one exists. */
  createPool(name: string, options: PoolOptions): Promise<void> {
    return this.#request(options, (transport) => createPool(transport, name, options));
  }

  /**
   * Joins a pool, also through an outage, and calls `work` for each shard that this instance gets. `work` should run until
   * the shard's `stop`. If it ends earlier, it is called again after a second.
   *
   * @param instance A name that stays the same after a restart.
   */
  joinPool(
    pool: string,
    instance: string,
    work: (shard: Shard) => unknown,
    options: JoinOptions = {},
  ): Promise<PoolMember> {
    return this.#run((runtime) => {
      checkFunction("work", work);
      return new Membership(runtime, pool, instance, work, options).open();
    });
  }

  /** Loads the owners of a pool's shards, and keeps them current. */
  routes(pool: string, options: CallOptions = {}): Promise<Routes> {
    return this.#run((runtime) => new RoutesView(runtime, pool).open(toCall(options)));
  }

  /** Registers an instance of a service. Both names have 1 to 63 of a-z, 0-9 and hyphens. */
  register(service: string, instance: string, options: InstanceOptions): Promise<Registration> {
    return this.#run((runtime) => {
      runtime.stopping.throwIfAborted();
      return new KeptInstance(runtime, service, instance, options).open();
    });
  }

  /** Loads the instances of a service, and keeps them current. */
  resolve(service: string, options: CallOptions = {}): Promise<Resolver> {
    return this.#run((runtime) => new ResolverView(runtime, service).open(toCall(options)));
  }

  // Health and shutdown

  /** The answer for a readiness probe: true from when every open view has content until shutdown, also in an outage. */
  get ready(): boolean {
    this.#wasReady ||= [...this.#runtime.views].every((view) => view.hasContent);
    return this.#wasReady && !this.#runtime.stopping.aborted;
  }

  /** Returns the client's state for alerts, without a request. */
  health(): Health {
    return healthOf(this.#runtime);
  }

  /**
   * Shuts down gracefully. It refuses new work, sets registrations to `draining`, hands shards over, and aborts every
   * `stop`. It waits until work has returned and locks are released, and then closes the client. So do not await it in work.
   *
   * After `timeoutMs`, by default 25,000, it aborts every `signal`, and leaves the session to expire.
   *
   * @returns False if work was still running then.
   */
  async shutdown({ timeoutMs = SHUTDOWN_TIMEOUT_MS }: { timeoutMs?: number } = {}): Promise<boolean> {
    return keepProcessAlive(this.#runtime.shutdown(duration("timeoutMs", timeoutMs)));
  }

  /** Ends all holds and calls at once. When running work has returned, it closes the session, which frees its locks. */
  close(): Promise<void> {
    return keepProcessAlive(this.#runtime.close(this.#settings.timeoutMs));
  }

  /** Calls `shutdown`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.shutdown();
  }

  #currentRuntime(): Runtime {
    const { endpoint } = testTarget;
    if (this.#isFromEnvironment && endpoint && endpoint !== this.#testEndpoint && !this.#runtime.stopping.aborted) {
      const settings = redirect(this.#settings, endpoint);
      this.#runtime.abandon();
      this.#runtime = new Runtime(settings);
      this.#testEndpoint = endpoint;
    }
    this.#runtime.closed.throwIfAborted();
    return this.#runtime;
  }

  /** Runs a call of the program. After `signal` it rejects at once, while the task ends in the background. */
  async #run<T>(task: (runtime: Runtime) => Promise<T>, signal?: AbortSignal): Promise<T> {
    const result = task(this.#currentRuntime());
    return keepProcessAlive(signal ? abortable(result, signal) : result);
  }

  #request<T>({ signal }: SignalOptions, task: (transport: Transport) => Promise<T>): Promise<T> {
    return this.#run(({ transport }) => task(transport), signal);
  }

  async *#stream<T>(
    options: SignalOptions,
    open: (transport: Transport, signal: AbortSignal) => AsyncGenerator<T, void>,
  ) {
    const { transport, closed } = this.#currentRuntime();
    const ender = newController();
    const unsubscribe = onAbort([closed, options.signal], (reason) => ender.abort(reason));
    const items = open(transport, ender.signal);
    try {
      for (;;) {
        const next = await keepProcessAlive(items.next());
        if (next.done) return;
        yield next.value;
      }
    } catch (error) {
      // A close ends the program's loop. An uncaught error would end the process before its session is closed.
      if (!closed.aborted || error !== closed.reason) throw error;
    } finally {
      unsubscribe();
      await items.return();
    }
  }
}
