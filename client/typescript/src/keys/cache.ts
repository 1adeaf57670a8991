/** A copy of the keys with a prefix. */

import type { KeyValue } from "../messages.js";
import type { Runtime } from "../runtime.js";
import { follow } from "../transport/follow.js";
import { type LiveView, View } from "../view.js";
import { type Data, encode, prefixRange, toBuffer } from "../wire.js";
import { type Entry, parseEntry } from "./entry.js";
import { readPrefix } from "./reads.js";
import { WatchPosition } from "./watch.js";

/** The keys with a prefix, which follow the cluster. */
export interface Cache extends LiveView {
  /** Returns the entry of a key. */
  get(key: Data): Entry | undefined;
  /** Returns all entries, in the order of their keys. */
  entries(): Entry[];
}

export class CacheView extends View implements Cache {
  /** The entries by their keys in base64. */
  private content = new Map<string, Entry>();

  constructor(
    runtime: Runtime,
    private readonly prefix: Data,
  ) {
    super(runtime, toBuffer(prefix).toString());
  }

  get(key: Data): Entry | undefined {
    this.stopped.throwIfAborted();
    return this.content.get(encode(key));
  }

  entries(): Entry[] {
    this.stopped.throwIfAborted();
    return [...this.content.values()].sort((a, b) => a.rawKey.compare(b.rawKey));
  }

  protected async follow(): Promise<void> {
    const { transport } = this.runtime;
    const signal = this.stopped;
    const position = new WatchPosition();
    let pages: KeyValue[][] = [];
    const request = async () => {
      pages = [];
      if (!position.nextRevision) {
        const { entries, revision } = await readPrefix(transport, this.prefix, { signal });
        position.nextRevision = revision + 1n;
        this.replace(entries);
      }
      return position.request({ range: prefixRange(this.prefix), resync: true });
    };
    const restart = () => (position.nextRevision = 0n);

    for await (const { frame = {} } of follow(transport, "Watch/Watch", { signal, request, restart })) {
      position.advance(frame);
      if (frame.resync) {
        pages.push(frame.resync.records ?? []);
        if (frame.resync.last) this.replace(pages.splice(0).flat().map(parseEntry));
      } else if (frame.events) {
        for (const { kind, record } of frame.events.events ?? []) {
          if (kind === "DELETE") this.content.delete(record.key ?? "");
          else this.content.set(record.key ?? "", parseEntry(record));
        }
        this.publish();
      } else if (!frame.created) {
        // A member without a majority accepts a watch, but sends no heartbeats.
        this.confirm();
      }
    }
  }

  private replace(entries: Entry[]): void {
    this.content = new Map(entries.map((entry) => [encode(entry.rawKey), entry]));
    this.publish();
  }
}
