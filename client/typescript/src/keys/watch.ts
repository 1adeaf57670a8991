/** Watches of keys. */

import type { SignalOptions } from "../call-options.js";
import { CompactedError } from "../errors.js";
import type { WatchEvent, WatchFrame } from "../messages.js";
import { follow } from "../transport/follow.js";
import type { Generation } from "../transport/generation.js";
import type { Transport } from "../transport/transport.js";
import { type Data, integer, keyRange, prefixRange, toBigInt } from "../wire.js";
import { type Entry, parseEntry } from "./entry.js";

/** The options of `watch`. */
export interface WatchOptions extends SignalOptions {
  /** The last revision that you know, such as that of a `range`. By default, the watch begins at its first `next()`. */
  after?: bigint;
  /** Watches one key instead of a prefix. */
  exact?: boolean;
  /** Adds the previous entry to each change. */
  previous?: boolean;
}

/** A change of one key. Its `modRevision` is the revision of the change. */
export interface Change extends Entry {
  /** True if the key was deleted. Its value is then empty. */
  readonly deleted: boolean;
  /** The entry before the change, if the watch has asked for it and the key existed. */
  readonly previous?: Entry;
}

/** The place at which a watch resumes. */
export class WatchPosition {
  /** @param nextRevision The first revision that was not received; 0 until it is known. */
  constructor(public nextRevision = 0n) {}

  request(target: object): object {
    return { create: { ...target, watch_id: 1, start_revision: this.nextRevision.toString(), heartbeat: true } };
  }

  advance({ created, events, progress, resync }: WatchFrame): void {
    // A known start stays: before a resync, the server's is beyond the pages that are still to come.
    if (created) this.nextRevision ||= toBigInt(created.next_revision);
    if (events) this.nextRevision = toBigInt(events.through_revision) + 1n;
    if (resync?.last) this.nextRevision = toBigInt(resync.revision) + 1n;
    if (progress && toBigInt(progress.through_revision) >= this.nextRevision) {
      this.nextRevision = toBigInt(progress.through_revision) + 1n;
    }
  }
}

export async function* watchKeys(
  transport: Transport,
  prefix: Data,
  options: WatchOptions,
  { signal, generation }: { signal: AbortSignal; generation?: Generation },
) {
  const target = { range: options.exact ? keyRange(prefix) : prefixRange(prefix), want_previous: options.previous };
  const position = new WatchPosition(options.after === undefined ? 0n : BigInt(integer("after", options.after)) + 1n);
  const restart = () => {
    if (!position.nextRevision) return;
    throw new CompactedError(
      "the cluster was restored or replaced; read the keys again, and watch from there",
      "COMPACTED",
    );
  };

  const request = () => position.request(target);
  const messages = follow(transport, "Watch/Watch", { signal, generation, restart, request });
  for await (const { frame = {} } of messages) {
    position.advance(frame);
    for (const changes of byRevision(frame.events?.events ?? [])) {
      signal.throwIfAborted();
      yield changes;
    }
  }
}

function byRevision(events: WatchEvent[]): Iterable<Change[]> {
  const revisions = new Map<bigint, Change[]>();
  for (const { kind, record, previous } of events) {
    const change = Object.assign(parseEntry(record), {
      deleted: kind === "DELETE",
      previous: previous && parseEntry(previous),
    });
    if (!revisions.has(change.modRevision)) revisions.set(change.modRevision, []);
    revisions.get(change.modRevision)!.push(change);
  }
  return revisions.values();
}
