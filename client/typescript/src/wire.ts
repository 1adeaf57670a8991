/** Conversions between the program's values and the server's JSON, and checks of arguments. */

import { hostname } from "node:os";

import { invalidArgument } from "./errors.js";
import type { Message } from "./messages.js";

/** A key or a value. Strings are encoded as UTF-8. */
export type Data = string | Uint8Array;

export function toBuffer(data: Data): Buffer {
  if (typeof data === "string") return Buffer.from(data);
  if (ArrayBuffer.isView(data)) return Buffer.from(data.buffer, data.byteOffset, data.byteLength);
  throw invalidArgument(`a key, name or value must be a string or a Uint8Array, not ${typeof data}`);
}

export function encode(data: Data): string {
  return toBuffer(data).toString("base64");
}

export function decode(field = ""): Buffer {
  return Buffer.from(field, "base64");
}

export function decodeText(field = ""): string {
  return decode(field).toString();
}

export function toBigInt(field = "0"): bigint {
  return BigInt(field);
}

export function revisionOf(message: Message): bigint {
  return toBigInt(message.header?.revision);
}

export function keyRange(key: Data): object {
  return { key: encode(key) };
}

export function prefixRange(prefix: Data): object {
  const start = toBuffer(prefix);
  const last = start.findLastIndex((byte) => byte !== 0xff);
  // As the end of a range, a zero byte means "up to the last key".
  const end = last < 0 ? "\0" : Buffer.from([...start.subarray(0, last), start.readUInt8(last) + 1]);
  return { key: encode(start.length > 0 ? start : "\0"), range_end: encode(end) };
}

/** Checks an argument, and returns it as a number of the JSON. */
export function integer(name: string, value: number | bigint, lowest = 0n, highest = 2n ** 64n - 1n): string {
  const isInteger = typeof value === "bigint" || Number.isSafeInteger(value);
  if (!isInteger || value < lowest || value > highest) {
    throw invalidArgument(`${name} is ${value}; it must be an integer from ${lowest} to ${highest}`);
  }
  return value.toString();
}

/** Checks an argument that is a time. `Infinity` is allowed. */
export function duration(name: string, milliseconds: number, lowest = 0): number {
  if (typeof milliseconds !== "number" || !(milliseconds >= lowest)) {
    throw invalidArgument(`${name} is ${milliseconds}; it must be a number of at least ${lowest} milliseconds`);
  }
  return Math.ceil(milliseconds);
}

/** Checks a finite time, and returns it as a number of the JSON. */
export function encodeDuration(name: string, milliseconds = 0): string {
  return integer(name, duration(name, milliseconds));
}

export function checkFunction(name: string, value: unknown): void {
  if (typeof value !== "function") throw invalidArgument(`${name} must be a function, not ${typeof value}`);
}

/** The name by which operators recognize the holder of a lock or an item. */
export const PROCESS_NAME = `${hostname()} pid ${process.pid}`;
