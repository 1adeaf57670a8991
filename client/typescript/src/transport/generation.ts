/** The time between two recoveries or replacements of the cluster. */

import { now } from "../clock.js";

/** Revisions, sessions and log times of one generation mean nothing in another. */
export class Generation {
  /** True once a member has confirmed the release level, which then never falls. */
  hasReleaseLevel = false;
  private logTime?: { ms: number; readAt: number };

  /** @param replacements The number of replacements before it. Generations with the same number have the same data. */
  constructor(readonly replacements: number) {}

  /** Returns an estimate of the cluster's log time; 0 if it is unknown. */
  get logTimeMs(): number {
    return this.logTime ? this.logTime.ms + now() - this.logTime.readAt : 0;
  }

  /** Records a current log time. It may be below the estimate: log time stands still without a leader. */
  noteLogTime(field?: string): void {
    if (field) this.logTime = { ms: Number(field), readAt: now() };
  }
}
