/** The lines that the driver reads and writes. tests/clients/README.md describes them. */

import { isUtf8 } from "node:buffer";

import * as oarlock from "oarlock-client";

type Pair = [key: string, value: string];

/** The fields of all calls. Each call has only some of them. */
export interface Request {
  id: number;
  call: string;
  as: string;
  target: number;
  cancellable?: boolean;

  endpoints?: string[];
  session_timeout?: number | null;
  timeout?: number | null;
  discover?: boolean;
  cacert?: string;
  cert?: string;
  cert_key?: string;
  token_file?: string;
  config_file?: string;
  user?: string;
  password?: string;
  lineage?: string;
  limit?: number;

  key: string;
  value: string;
  prefix: string;
  delta: string;
  after: string;
  expected: string | null;
  when: Pair[];
  then: Pair[];
  otherwise: Pair[];
  guard?: string;
  covered?: boolean;
  idempotency_key?: string;

  name: string;
  hold: string;
  wait?: number;
  lock_delay?: number;
  unchecked?: boolean;
  capacity: number;
  weight: number;
  priority?: number;
  preempt?: boolean;

  stream: string;
  view: string;
  handle: string;
  pool: string;
  shard: string;
  slots: number;
  prepare?: boolean;
  service: string;
  instance: string;
  address: string;
  port: number;
  health: oarlock.InstanceHealth;

  queue: string;
  payload: string;
  delay?: number;
  attempts?: number;
  pause?: number;
  slot: string;
  seconds?: number;
  linger?: number;
  lock?: string;
  fail?: boolean;
}

/** The driver's own error, which work with `fail` throws. */
export class Failed extends Error {}

/** The reason with which `cancel` aborts a call. */
export class Cancelled extends Error {}

/** Subclasses come before their base classes. */
const ERROR_KINDS = {
  Failed,
  Cancelled,
  Exhausted: oarlock.ExhaustedError,
  Closed: oarlock.ClosedError,
  Invalid: oarlock.InvalidError,
  NotProposed: oarlock.NotProposedError,
  Unknown: oarlock.UnknownOutcomeError,
  Rejected: oarlock.RejectedError,
  NotHeld: oarlock.NotHeldError,
};
const BOOTTIME_OFFSET_NS = BigInt(process.env.BOOTTIME_OFFSET_NS ?? 0);

export function bootTimeNs(): bigint {
  return process.hrtime.bigint() + BOOTTIME_OFFSET_NS;
}

/** Reads the numbers that may need 64 bits as strings, because Node 20 would round them. */
export function parseRequest(line: string): Request {
  return JSON.parse(line.replace(/"(delta|after)": ?(-?\d+)/g, '"$1":"$2"')) as Request;
}

export function print(fields: object, at = bootTimeNs()): void {
  const line = JSON.stringify({ ...fields, at }, (_key, value: unknown) =>
    typeof value === "bigint" ? { bigint: `${value}` } : value,
  );
  process.stdout.write(line.replace(/\{"bigint":"(-?\d+)"\}/g, "$1") + "\n");
}

export function describeError(error: unknown) {
  const [kind = "Driver"] = Object.entries(ERROR_KINDS).find(([, type]) => error instanceof type) ?? [];
  const { message, stack, code, cause } = error as oarlock.NotHeldError;
  return {
    error: kind,
    message: kind === "Driver" ? stack : message,
    code: error instanceof oarlock.TakenError ? "TAKEN" : code,
    cause,
  };
}

export function toData(text: string): oarlock.Data {
  return text.startsWith("hex:") ? Buffer.from(text.slice(4), "hex") : text;
}

export function fromData(bytes: Buffer): string {
  return isUtf8(bytes) ? bytes.toString() : `hex:${bytes.toString("hex")}`;
}

export function toMs(seconds?: number | null): number | undefined {
  return typeof seconds === "number" ? seconds * 1000 : undefined;
}
