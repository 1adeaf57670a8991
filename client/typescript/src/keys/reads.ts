/** Reads of keys. */

import { type CallOptions, toCall } from "../call-options.js";
import { UnknownOutcomeError } from "../errors.js";
import type { KeyValue } from "../messages.js";
import type { Transport } from "../transport/transport.js";
import { SILENCE_MS } from "../transport/follow.js";
import { type Data, integer, keyRange, prefixRange, revisionOf } from "../wire.js";
import { type Entries, type Entry, parseEntry } from "./entry.js";

/** The options of reads. */
export interface ReadOptions extends CallOptions {
  /** Reads the member's own state, which may be old. That also works while the cluster has no majority. */
  stale?: boolean;
}

/** The options of `range`. */
export interface RangeOptions extends ReadOptions {
  /** The largest number of entries. */
  limit?: number;
}

function consistency({ stale }: ReadOptions): object {
  return stale ? { consistency: "SERIALIZABLE" } : {};
}

export async function readKey(transport: Transport, key: Data, options: ReadOptions): Promise<Entry | undefined> {
  const { records } = await transport.read("Kv/Range", { range: keyRange(key) }, toCall(options), consistency(options));
  return records?.map(parseEntry)[0];
}

export async function countKeys(transport: Transport, prefix: Data, options: ReadOptions): Promise<number> {
  const request = { range: prefixRange(prefix), count_only: true };
  return Number((await transport.read("Kv/Range", request, toCall(options), consistency(options))).count ?? 0);
}

export async function readPrefix(transport: Transport, prefix: Data, options: RangeOptions): Promise<Entries> {
  const limit = options.limit === undefined ? undefined : integer("limit", options.limit, 1n);
  const range = prefixRange(prefix);

  return transport.withoutEffect(toCall(options), async ({ link, headers, timeoutMs, serverTimeoutMs }) => {
    const request = { range, limit, options: { ...consistency(options), timeout_ms: serverTimeoutMs } };
    const pages = link.connection.stream("Kv/RangeStream", request, { headers, timeoutMs, silenceMs: SILENCE_MS });
    const records: KeyValue[][] = [];
    let last;
    for await (last of pages) {
      options.signal?.throwIfAborted();
      records.push(last.records ?? []);
    }

    const entries = records.flat().map(parseEntry);
    if (!last || (last.more && entries.length !== options.limit))
      throw new UnknownOutcomeError("a range has ended early");
    transport.noteSuccess(link, last);
    return { entries, revision: revisionOf(last) };
  });
}
