/** A monotonic clock that also counts the time in which the machine was suspended. */

import { uptime } from "node:os";
import { performance } from "node:perf_hooks";

const JUMP_MS = 100;
const uptimeAtStart = uptime() * 1000 - performance.now();
let dateAtStart = Date.now() - performance.now();
let suspendedMs = 0;

/** Returns milliseconds since the start of the process. */
export function now(): number {
  const running = performance.now();

  // Node's own clock stops during a suspension, so a session could seem valid after its end. The uptime goes on, but
  // costs a system call. It is read only when the date has jumped, as it does after a suspension.
  const date = Date.now() - running;
  if (Math.abs(date - dateAtStart) > JUMP_MS) {
    dateAtStart = date;
    suspendedMs = Math.max(suspendedMs, uptime() * 1000 - uptimeAtStart - performance.now());
  }
  return running + suspendedMs;
}
