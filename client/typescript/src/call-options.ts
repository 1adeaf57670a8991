/** The options that calls have in common. */

import { now } from "./clock.js";
import { invalidArgument, messageOf, UnknownOutcomeError } from "./errors.js";
import type { Message, Method, ResponseOf } from "./messages.js";
import { encodeGuard, type Guard, type Hold, SessionHold } from "./session/hold.js";
import type { CallSettings } from "./transport/call.js";
import type { Generation } from "./transport/generation.js";
import type { Transport } from "./transport/transport.js";
import { type Data, duration, revisionOf } from "./wire.js";

/** The options of calls that wait without a limit. */
export interface SignalOptions {
  /** Cancels the call, which then rejects with the signal's reason. A cancelled write may still happen. */
  signal?: AbortSignal;
}

/** The options of every single request. */
export interface CallOptions extends SignalOptions {
  /** The limit for the call with its retries, instead of the client's. */
  timeoutMs?: number;
}

/** The options of every write. */
export interface WriteOptions extends CallOptions {
  /** A lock, lead, shard, item or run. If it is lost, the cluster rejects the write with a `FencedError`. */
  guard?: Hold | Guard;
  /** In a cluster with several sites, waits until no failover can lose the write. */
  covered?: boolean;
  /** A name of your own for the write. For a minute, a repetition with it returns the first result, and has no effect. */
  idempotencyKey?: Data;
}

/** Time for which the server waits in one request. It is below that of an attempt, so the member does not seem stuck. */
const COVERAGE_WAIT_MS = 500;
/** The size for which an attempt gets another millisecond. A write that is cut off would have an unknown outcome. */
const BYTES_PER_MS = 1000;

export function toCall({ signal, timeoutMs }: CallOptions, guard?: Hold | Guard): CallSettings {
  return {
    signal,
    timeoutMs: timeoutMs === undefined ? undefined : duration("timeoutMs", timeoutMs, 1),
    check: guard instanceof SessionHold ? guard.checkGeneration : undefined,
  };
}

/** Makes a write of the program. */
export async function writeWithOptions<M extends Method>(
  transport: Transport,
  method: M,
  request: object,
  options: WriteOptions,
): Promise<ResponseOf<M>> {
  const { guard, idempotencyKey: key } = options;
  if (key?.length === 0) throw invalidArgument("idempotencyKey is empty");
  const call = toCall(options, guard);
  let generation!: Generation;

  const response = await transport.write(method, request, {
    ...call,
    key,
    guards: guard === undefined ? undefined : [encodeGuard(guard)],
    detectsReuse: key !== undefined,
    extraMs: JSON.stringify(request).length / BYTES_PER_MS,
    check: (used) => {
      call.check?.(used);
      generation = used;
    },
  });
  if (response.metadata?.isKeyReused) {
    transport.settings.log.warn("an idempotency key names another write; this one was not done, and has that result");
  }
  if (options.covered && response.header?.several_sites) await waitUntilCovered(transport, response, generation, call);
  return response;
}

async function waitUntilCovered(transport: Transport, write: Message, generation: Generation, call: CallSettings) {
  const revision = revisionOf(write).toString();
  const deadline = now() + (call.timeoutMs ?? transport.settings.timeoutMs);
  const check = (used: Generation) => {
    if (used !== generation) throw new Error("the cluster was restored or replaced");
  };

  let reason = "a site is behind or silent";
  try {
    while (now() < deadline) {
      const request = { revision, timeout_ms: COVERAGE_WAIT_MS };
      const settings = { signal: call.signal, timeoutMs: Math.max(deadline - now(), 2 * COVERAGE_WAIT_MS), check };
      const { coverage } = await transport.repeatable("Sites/WaitUntilCovered", request, settings);
      if (coverage === "COVERED") return;
      if (coverage === "LOST") throw new Error("rewound: a failover has lost it");
    }
  } catch (error) {
    reason = messageOf(error);
  }
  throw new UnknownOutcomeError(`revision ${revision} was written, but is not known to be covered: ${reason}`);
}
