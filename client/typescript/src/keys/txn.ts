/** Transactions: conditions, operations and results. */

import { type WriteOptions, writeWithOptions } from "../call-options.js";
import { invalidArgument } from "../errors.js";
import type { OpResult } from "../messages.js";
import type { Transport } from "../transport/transport.js";
import { type Data, decodeText, encode, integer, keyRange, prefixRange, revisionOf } from "../wire.js";
import { type Entry, parseEntry } from "./entry.js";

/** A comparison of a key, such as `{ key: "/a", version: 0 }`. For an absent key, version and revisions are 0. */
export type Condition = { key: Data; is?: "==" | "!=" | "<" | ">" } & (
  | { value: Data }
  | { version: number | bigint }
  | { createRevision: number | bigint }
  | { modRevision: number | bigint }
);

/** A step of a transaction, such as `{ put: "/a", value: "1" }`. */
export type Operation =
  | { get: Data }
  | { put: Data; value: Data }
  | { delete: Data }
  | { deletePrefix: Data }
  | { add: Data; delta: number | bigint };

/** Operations that happen in one revision, or not at all. */
export interface Txn {
  /** The conditions. */
  when?: readonly Condition[];
  /** The operations that run if all conditions hold. */
  then?: readonly Operation[];
  /** The operations that run if not. */
  otherwise?: readonly Operation[];
}

/** The result of a transaction. */
export interface TxnResult {
  /** True if `then` has run, and not `otherwise`. */
  readonly succeeded: boolean;
  /** The revision after the transaction. */
  readonly revision: bigint;
  /**
   * For each operation that has run: the entry of a `get`, the number of deleted keys, or the sum of an `add`.
   * Missing if the response was lost, and the results were larger than the 1 KiB that the cluster remembers.
   */
  readonly results?: (Entry | number | bigint | undefined)[];
}

const OPERATORS = { "==": "EQUAL", "!=": "NOT_EQUAL", "<": "LESS", ">": "GREATER" };

export async function runTxn(transport: Transport, txn: Txn, options: WriteOptions): Promise<TxnResult> {
  const { when = [], then = [], otherwise = [], ...others } = txn;
  // A misspelled `when` would make the transaction unconditional.
  if (Object.keys(others).length > 0) throw invalidArgument("a transaction has only when, then and otherwise");
  const body = {
    compare: when.map(encodeCondition),
    then: then.map(encodeOperation),
    otherwise: otherwise.map(encodeOperation),
  };
  const response = await writeWithOptions(transport, "Kv/Txn", { txn: body }, options);

  const { succeeded = false, results = [] } = response.result ?? {};
  const isComplete = results.length === (succeeded ? then : otherwise).length;
  return { succeeded, revision: revisionOf(response), results: isComplete ? results.map(parseResult) : undefined };
}

export function encodeOperation(operation: Operation): object {
  if ("get" in operation) return { range: { range: keyRange(operation.get) } };
  if ("put" in operation) return { put: { key: encode(operation.put), value: encode(operation.value) } };
  if ("delete" in operation) return { delete: { range: keyRange(operation.delete) } };
  if ("deletePrefix" in operation) return { delete: { range: rangeToDelete(operation.deletePrefix) } };
  if ("add" in operation) {
    return {
      update: { key: encode(operation.add), add: integer("delta", operation.delta, -(2n ** 63n), 2n ** 63n - 1n) },
    };
  }
  throw invalidArgument("an operation needs one of get, put, delete, deletePrefix and add");
}

export function rangeToDelete(prefix: Data): object {
  if (prefix.length === 0) throw invalidArgument("the prefix is empty, which would delete every key");
  return prefixRange(prefix);
}

function encodeCondition(condition: Condition): object {
  const op = OPERATORS[condition.is ?? "=="] as string | undefined;
  if (!op) throw invalidArgument(`a condition has is: "${condition.is}"; it must be ==, !=, < or >`);
  const fields = { range: keyRange(condition.key), op };

  if ("value" in condition) return { ...fields, value: encode(condition.value) };
  if ("version" in condition) return { ...fields, version: integer("version", condition.version) };
  if ("createRevision" in condition)
    return { ...fields, create_revision: integer("createRevision", condition.createRevision) };
  if ("modRevision" in condition) return { ...fields, mod_revision: integer("modRevision", condition.modRevision) };
  throw invalidArgument("a condition needs one of value, version, createRevision and modRevision");
}

function parseResult(result: OpResult): Entry | number | bigint | undefined {
  if (result.range) return result.range.records?.map(parseEntry)[0];
  if (result.delete) return Number(result.delete.deleted ?? 0);
  return result.updated_value === undefined ? undefined : BigInt(decodeText(result.updated_value));
}
