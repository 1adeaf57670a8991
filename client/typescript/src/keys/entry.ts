/** Keys with their values. */

import type { KeyValue } from "../messages.js";
import { decode, toBigInt } from "../wire.js";

/** A key with its value. */
export interface Entry {
  /** The key, decoded as UTF-8. */
  readonly key: string;
  /** The bytes of the key. */
  readonly rawKey: Buffer;
  /** The bytes of the value. */
  readonly value: Buffer;
  /** The value, decoded as UTF-8. */
  readonly text: string;
  /** The revision that created the key. */
  readonly createRevision: bigint;
  /** The revision of the key's last change. */
  readonly modRevision: bigint;
  /** The number of writes to the key since it was created. */
  readonly version: bigint;
}

/** The keys with a prefix, at one revision. */
export interface Entries {
  /** The entries, in the order of their keys. */
  readonly entries: Entry[];
  /** The revision that was read. A watch with this as `after` misses nothing. */
  readonly revision: bigint;
}

export function parseEntry(record: KeyValue): Entry {
  const rawKey = decode(record.key);
  const value = decode(record.value);
  return {
    key: rawKey.toString(),
    rawKey,
    value,
    get text() {
      return value.toString();
    },
    createRevision: toBigInt(record.create_revision),
    modRevision: toBigInt(record.mod_revision),
    version: toBigInt(record.version),
  };
}
