/** The state of a client, for alerts. */

import { messageOf } from "./errors.js";
import type { Runtime } from "./runtime.js";

/** The result of `health`. */
export interface Health {
  /** True if there are no `problems`. As a readiness probe, it would take all replicas out of service in an outage. */
  readonly healthy: boolean;
  /** The session's state. It is `none` while the client needs no session, and `unconfirmed` if it may have expired. */
  readonly session: "none" | "opening" | "valid" | "unconfirmed" | "closed";
  /** Sentences about a session that is not valid, views that are old or stopped, and loops that an error has ended. */
  readonly problems: string[];
}

const OLDEST_VIEW_MS = 15_000;

export function healthOf(runtime: Runtime): Health {
  const session = runtime.sessionState;
  const problems = [...runtime.failures.values()];
  if (session !== "none" && session !== "valid") problems.push(`the session is ${session}`);
  for (const view of runtime.views) {
    if (view.stopped.aborted) problems.push(`the view of ${view.name} has stopped: ${messageOf(view.stopped.reason)}`);
    else if (view.ageMs() > OLDEST_VIEW_MS)
      problems.push(`the view of ${view.name} is ${Math.round(view.ageMs() / 1000)} s old`);
  }

  const unreachable = runtime.transport.connector.whyUnreachable();
  if (problems.length > 0 && unreachable) problems.push(`the cluster cannot be reached: ${unreachable}`);
  return { healthy: problems.length === 0, session, problems };
}
