/** Warnings of the client. */

import { now } from "./clock.js";

/** Receives the client's warnings. `console`, and the loggers of NestJS, pino and winston fit. */
export interface Logger {
  warn(message: string): void;
}

const REPEAT_AFTER_MS = 30_000;

/** Passes each message on at most twice a minute, because loops that retry would flood the log. */
export class Log {
  private readonly writtenAt = new Map<string, number>();

  constructor(private readonly logger?: Logger) {}

  warn(message: string): void {
    for (const [earlier, time] of this.writtenAt) {
      if (now() - time < REPEAT_AFTER_MS) break;
      this.writtenAt.delete(earlier);
    }
    if (this.writtenAt.has(message)) return;
    this.writtenAt.set(message, now());

    // The program's logger may throw, or call the client. Neither must interrupt a change of the client's state.
    queueMicrotask(() => {
      if (this.logger) this.logger.warn(message);
      else console.warn(`oarlock: warning: ${message}`);
    });
  }
}
