/** Leading an election again and again, and observing its leaders. */

import { type CallOptions, toCall } from "../call-options.js";
import { now } from "../clock.js";
import { FencedError, hasReason, isMistake, messageOf, NotHeldError } from "../errors.js";
import type { LockHolder } from "../messages.js";
import type { Runtime } from "../runtime.js";
import { encodeGuard, type Guard, type Hold } from "../session/hold.js";
import { follow } from "../transport/follow.js";
import type { Transport } from "../transport/transport.js";
import { sleep } from "../waiting.js";
import { checkFunction, decodeText, encode, toBigInt } from "../wire.js";
import { withLock } from "./acquire.js";
import { type CampaignOptions, electionSpec, type HeldLock, type Lock } from "./lock.js";

/** The options of `lead`. Its `signal` ends the wait for a term. Pass it to your work, too, to end a running one. */
export type LeadOptions = Omit<CampaignOptions, "waitMs">;

/** The leader of an election. */
export interface Leader {
  /** The value with which it has campaigned, or which it has proclaimed since, decoded as UTF-8. */
  readonly value: string;
  /** The fencing token of its term. */
  readonly token: bigint;
}

const FIRST_PAUSE_MS = 500;
const LONGEST_PAUSE_MS = 30_000;

export async function lead(runtime: Runtime, name: string, options: LeadOptions, work: (lead: Lock) => unknown) {
  checkFunction("work", work);
  const spec = electionSpec(name, options);
  const title = `the lead of ${name}`;
  runtime.failures.delete(title);

  let pauseMs = 0;
  while (!runtime.stopping.aborted) {
    let electedAt = Infinity;
    try {
      return await withLock(runtime, spec, { signal: options.signal }, async (term) => {
        electedAt = now();
        await work(term);
        await confirmTerm(runtime, term);
      });
    } catch (error) {
      options.signal?.throwIfAborted();
      if (runtime.stopping.aborted) return;
      if (isMistake(error)) {
        runtime.failures.set(title, `${title} has ended: ${messageOf(error)}`);
        throw error;
      }
      // After a long term, an error is no repetition of the one before.
      if (now() - electedAt >= LONGEST_PAUSE_MS) pauseMs = 0;
      pauseMs = Math.min(Math.max(2 * pauseMs, FIRST_PAUSE_MS), LONGEST_PAUSE_MS);
      runtime.log.warn(`${title}: ${messageOf(error)}; campaigning again in ${pauseMs / 1000} s`);
    }
    await sleep(pauseMs, runtime.stopping, options.signal);
  }
}

/** Asks the cluster, because work may have returned after a guarded write failed, before the stream reports the loss. */
async function confirmTerm(runtime: Runtime, term: HeldLock): Promise<void> {
  if (runtime.stopping.aborted || term.cause) return;
  const isCurrent = await checkToken(runtime.transport, term, {}).catch(() => true);
  if (!isCurrent) throw new NotHeldError(term.name, "unobserved");
}

export async function checkToken(transport: Transport, guard: Hold | Guard, options: CallOptions): Promise<boolean> {
  try {
    return (
      (await transport.read("Kv/CheckToken", { guard: encodeGuard(guard) }, toCall(options, guard))).current ?? false
    );
  } catch (error) {
    if (error instanceof FencedError) return false;
    throw error;
  }
}

export async function readHolders(transport: Transport, name: string, options: CallOptions): Promise<LockHolder[]> {
  try {
    return (await transport.read("Locks/Describe", { name: encode(name) }, toCall(options))).described?.holders ?? [];
  } catch (error) {
    if (hasReason(error, "NOBODY_HOLDS")) return [];
    throw error;
  }
}

export async function readLeader(
  transport: Transport,
  name: string,
  options: CallOptions,
): Promise<Leader | undefined> {
  const [holder] = await readHolders(transport, name, options);
  return holder && { value: decodeText(holder.metadata), token: toBigInt(holder.state.holding.token) };
}

export async function* observeLeaders(transport: Transport, name: string, signal: AbortSignal) {
  let after: string | undefined;
  let clusterId: string | undefined;
  let reported: string | undefined;
  const settings = { signal, request: () => ({ name: encode(name), after }), restart: () => (after = undefined) };

  for (;;) {
    for await (const { header, leaders = [] } of follow(transport, "Leaders/FollowLeader", settings)) {
      // A failover may have lost leaders that the stream has reported, so it begins again with the present one.
      const hasFailedOver = after !== undefined && header?.cluster_id !== clusterId;
      clusterId = header?.cluster_id;
      after = hasFailedOver ? undefined : header?.revision;
      if (hasFailedOver) break;

      for (const { token, value } of leaders) {
        if (reported === `${token} ${value}`) continue;
        reported = `${token} ${value}`;
        yield token ? { value: decodeText(value), token: toBigInt(token) } : undefined;
      }
    }
  }
}
