/** The calls of the drivers' protocol, made through the library's public API. */

import * as oarlock from "oarlock-client";

import { monitor, work } from "./holds.js";
import { fromData, print, type Request, toData, toMs } from "./protocol.js";

export type Calls = Record<string, (request: Request, signal?: AbortSignal) => unknown>;

/** The results that calls have named with `as`. */
const named = new Map<string, unknown>();

function find<T>(name: string): T {
  if (!named.has(name)) throw new Error(`nothing has the name ${name}`);
  return named.get(name) as T;
}

function keep(request: Request, result: unknown): void {
  named.set(request.as, result);
}

function pairs(entries: oarlock.Entry[]): string[][] {
  return entries.map(({ rawKey, value }) => [fromData(rawKey), fromData(value)]);
}

export function keyCalls(client: oarlock.Client): Calls {
  const options = (r: Request, signal?: AbortSignal) => ({
    signal,
    guard: r.guard ? find<oarlock.Hold>(r.guard) : undefined,
    covered: r.covered,
    idempotencyKey: r.idempotency_key,
  });
  const puts = (list: Request["then"]) => list.map(([key, value]) => ({ put: toData(key), value: toData(value) }));

  return {
    async get(r, signal) {
      const entry = await client.get(toData(r.key), { signal });
      return { value: entry ? fromData(entry.value) : null };
    },
    range: async (r, signal) => ({ records: pairs((await client.range(toData(r.prefix), { signal })).entries) }),
    put: async (r, signal) => ({ revision: await client.put(toData(r.key), toData(r.value), options(r, signal)) }),
    delete: async (r, signal) => ({ deleted: await client.delete(toData(r.key), options(r, signal)) }),
    add: async (r, signal) => ({ value: await client.add(toData(r.key), BigInt(r.delta), options(r, signal)) }),
    async cas(r, signal) {
      const key = toData(r.key);
      if (r.expected === null) return { succeeded: await client.cas(key, 0n, toData(r.value), options(r, signal)) };
      return client.txn(
        { when: [{ key, value: toData(r.expected) }], then: puts([[r.key, r.value]]) },
        options(r, signal),
      );
    },
    txn(r, signal) {
      const when = r.when.map(([key, value]) => ({ key: toData(key), value: toData(value) }));
      return client.txn({ when, then: puts(r.then), otherwise: puts(r.otherwise) }, options(r, signal));
    },
    ephemeral: async (r) => keep(r, await client.ephemeral(toData(r.key), toData(r.value))),
  };
}

export function lockCalls(client: oarlock.Client): Calls {
  const acquiring = (method: "lock" | "readLock" | "writeLock" | "semaphore" | "campaign") => {
    return async (r: Request, signal?: AbortSignal) => {
      const lock = await client[method](r.name, {
        ...r,
        signal,
        waitMs: toMs(r.wait),
        lockDelayMs: toMs(r.lock_delay),
      });
      keep(r, lock);
      // The notices follow the answer with the token.
      setImmediate(() => monitor(r.as, lock, r));
      return { token: lock.guard.token };
    };
  };
  return {
    lock: acquiring("lock"),
    read_lock: acquiring("readLock"),
    write_lock: acquiring("writeLock"),
    semaphore: acquiring("semaphore"),
    campaign: acquiring("campaign"),
    check: (r) => find<oarlock.Hold>(r.hold).check(),
    release: async (r) => ({ confirmed: await find<oarlock.Lock>(r.hold).release() }),
    proclaim: (r, signal) => find<oarlock.Lock>(r.hold).proclaim(r.value, { signal }),
    check_token: async (r, signal) => ({ valid: await client.checkToken(find(r.hold), { signal }) }),
    leader: async (r, signal) => ({ value: (await client.leader(r.name, { signal }))?.value ?? null }),
  };
}

export function viewCalls(client: oarlock.Client): Calls {
  return {
    watch: (r) => keep(r, client.watch(toData(r.prefix), { after: BigInt(r.after) })),
    observe: (r) => keep(r, client.observe(r.name)),
    async next(r) {
      const stream = find<AsyncGenerator<oarlock.Change[] | oarlock.Leader, undefined>>(r.stream);
      const { done, value: item } = await stream.next();
      if (done) throw new oarlock.ClosedError("the stream has ended");
      if (!Array.isArray(item)) return { value: item?.value ?? null };
      const events = item.map((change) => [fromData(change.rawKey), change.deleted ? null : fromData(change.value)]);
      return { revision: item[0]?.modRevision, events };
    },
    async cache(r, signal) {
      const cache = await client.cache(toData(r.prefix), { signal });
      keep(r, () => ({ records: pairs(cache.entries()) }));
    },
    async resolve(r, signal) {
      const resolver = await client.resolve(r.service, { signal });
      keep(r, () => ({
        instances: resolver
          .instances()
          .map(({ authority }) => authority)
          .sort(),
      }));
    },
    async routes(r, signal) {
      const routes = await client.routes(r.pool, { signal });
      keep(r, (shard: string) => ({ owner: routes.owner(shard)?.instance ?? null }));
    },
    read: (r) => find<(shard: string) => object>(r.view)(r.shard),
  };
}

export function workCalls(client: oarlock.Client): Calls {
  const workOn = (r: Request, name: string, hold: oarlock.Hold) => {
    named.set(name, hold);
    return work(client, r, name, hold);
  };
  return {
    create_pool: (r, signal) => client.createPool(r.name, { slots: r.slots, signal }),
    async join_pool(r, signal) {
      const prepare = r.prepare
        ? (shard: string) => print({ notice: "prepared", hold: `${r.as}/${shard}` })
        : undefined;
      const onShard = (shard: oarlock.Shard) => workOn(r, `${r.as}/${shard.name}`, shard).catch(() => undefined);
      keep(r, await client.joinPool(r.pool, r.instance, onShard, { prepare, signal }));
    },
    register: async (r) => keep(r, await client.register(r.service, r.instance, { address: r.address, port: r.port })),
    set_health: (r) => find<oarlock.Registration>(r.handle).setHealth(r.health),
    leave: (r) => find<AsyncDisposable>(r.handle)[Symbol.asyncDispose](),
    lead: (r, signal) => client.lead(r.name, (lead) => workOn(r, r.as, lead), { value: r.as, signal }),
    async enqueue(r, signal) {
      await client.queue(r.queue).put(r.payload, { priority: r.priority, delayMs: toMs(r.delay), signal });
    },
    work(r, signal) {
      const options = { attempts: r.attempts, pauseMs: toMs(r.pause), signal };
      return client.queue(r.queue).work((item) => workOn(r, `${r.as}/${item.text}`, item), options);
    },
    once: async (r, signal) => ({
      ran: await client.once(r.name, r.slot, (run) => workOn(r, r.as, run), { attempts: r.attempts, signal }),
    }),
  };
}
