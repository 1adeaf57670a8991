/** The notices about holds, and the function that the README describes under "The work". */

import { setTimeout as sleep } from "node:timers/promises";

import type { Client, Hold } from "oarlock-client";

import { bootTimeNs, describeError, Failed, print, type Request, toData, toMs } from "./protocol.js";

const CHECK_INTERVAL_MS = 50;

function reportValid(name: string, hold: Hold): void {
  const at = bootTimeNs();
  try {
    hold.check();
    print({ notice: "valid", hold: name }, at);
  } catch {
    // The library's signal reports the loss.
  }
}

export function monitor(name: string, hold: Hold, { unchecked }: Request): void {
  const timer = unchecked ? undefined : setInterval(() => reportValid(name, hold), CHECK_INTERVAL_MS);
  const when = (signal: AbortSignal, report: () => void) =>
    signal.aborted ? report() : signal.addEventListener("abort", report);
  when(hold.stop, () => hold.cause ?? print({ notice: "stop", hold: name }));
  when(hold.signal, () => {
    if (hold.cause === "released") clearInterval(timer);
    else print({ notice: "lost", hold: name, cause: hold.cause });
  });
}

export async function work(client: Client, request: Request, name: string, hold: Hold & { attempt?: number }) {
  print({ notice: "started", hold: name, token: hold.guard.token, attempt: hold.attempt });
  try {
    await doRounds(client, request, name, hold);
    if (request.lock) await client.withLock(request.lock, () => undefined, { signal: hold.signal });
    if (request.fail) throw new Failed("the work has failed on request");
  } catch (error) {
    print({ notice: "stopped", hold: name, cause: hold.cause ?? null, error: describeError(error).error });
    throw error;
  }
  print({ notice: "stopped", hold: name, cause: hold.cause ?? null, error: null });
  hold.check();
}

async function doRounds(client: Client, request: Request, name: string, hold: Hold): Promise<void> {
  let end = performance.now() + (toMs(request.seconds) ?? Infinity);
  let wake = hold.stop;
  while (!hold.signal.aborted) {
    if (wake.aborted) {
      print({ notice: "stop", hold: name });
      wake = hold.signal;
      if (request.seconds === undefined) end = performance.now() + (toMs(request.linger) ?? 0);
    }

    reportValid(name, hold);
    if (request.key) await client.add(toData(request.key), 1, { guard: hold });
    if (performance.now() >= end) return;
    await sleep(CHECK_INTERVAL_MS, undefined, { signal: wake }).catch(() => undefined);
  }
  print({ notice: "lost", hold: name, cause: hold.cause });
}
