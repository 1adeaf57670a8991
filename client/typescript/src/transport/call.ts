/** One call to the cluster: its attempts, their limits, and the move to another member between them. */

import { now } from "../clock.js";
import { detailsOf, hasCode, isPaused, isTemporary, NotProposedError, UnknownOutcomeError } from "../errors.js";
import { WRONG_CLUSTER } from "../errors.js";
import type { Method, ResponseOf } from "../messages.js";
import { randomBetween, retryPauseMs, settlesWithin, sleep } from "../waiting.js";
import { FIRST_ATTEMPT_MS, type Link } from "./connector.js";
import type { Generation } from "./generation.js";
import type { Transport } from "./transport.js";

export interface CallSettings {
  /** The limit for all attempts together. By default, the client's. */
  timeoutMs?: number;
  /** Keeps further attempts from beginning, and ends a long poll. */
  signal?: AbortSignal;
  /** Time for which the member may wait before it answers, which makes the call a long poll. */
  pollMs?: number;
  /** Further time for the first attempt, if the request is large or nobody waits for it. */
  extraMs?: number;
  /** If true, each refusal because of the pause after a failover restarts the timeout. */
  outlastsPause?: boolean;
  /** If true, the call sends no token, and begins no login. */
  isAnonymous?: boolean;
  /** Runs before each attempt, and throws if the request must not go to that generation of the cluster. */
  check?: (generation: Generation) => void;
}

/** Lets a call for which nobody waits stay with a busy member, instead of moving the client. */
export const BACKGROUND_EXTRA_MS = 4000;
export const LONGEST_POLL_MS = 5000;
/** An attempt with less time would turn "nothing happened" into "unknown". */
const SHORTEST_ATTEMPT_MS = 250;
const LONGEST_ATTEMPT_MS = 60_000;
/** Pause between attempts during the pause after a failover, which an operator may end early. */
export const PAUSED_RETRY_MS = 250;
/** The server's share of an attempt's time. The rest is for its answer, which says whether anything happened. */
const SERVER_SHARE = 0.75;
const LOGINS_MAX = 4;

export class Attempt {
  readonly headers: Record<string, string>;

  constructor(
    readonly link: Link,
    token: string,
    readonly timeoutMs: number,
    private readonly settings: CallSettings = {},
  ) {
    // With this header, any other cluster refuses the request, for example behind a load balancer.
    this.headers = { "grpc-metadata-oarlock-cluster": `${link.identity.lineage}/${link.identity.clusterId}` };
    if (token) this.headers.authorization = token;
  }

  get serverTimeoutMs(): number {
    return Math.ceil(this.timeoutMs * SERVER_SHARE + (this.settings.pollMs ?? 0));
  }

  send<M extends Method>(method: M, request: object): Promise<ResponseOf<M>> {
    const { pollMs = 0, signal } = this.settings;
    const options = { headers: this.headers, timeoutMs: this.timeoutMs + pollMs, signal: pollMs ? signal : undefined };
    return this.link.connection.request(method, request, options);
  }
}

export class Call {
  private readonly timeoutMs: number;
  private deadline: number;
  private attemptMs: number;
  private logins = 0;

  constructor(
    private readonly transport: Transport,
    private readonly settings: CallSettings,
  ) {
    this.timeoutMs = settings.timeoutMs ?? transport.settings.timeoutMs;
    this.deadline = now() + this.timeoutMs;
    this.attemptMs = FIRST_ATTEMPT_MS + (settings.extraMs ?? (settings.pollMs ? BACKGROUND_EXTRA_MS : 0));
  }

  get leftMs(): number {
    return this.deadline - now();
  }

  /** Repeats `send` until it succeeds, fails for good, or the time is over. */
  async run<T>(send: (attempt: Attempt) => Promise<T>): Promise<T> {
    let failure: unknown;
    do {
      try {
        return await this.attempt(send);
      } catch (error) {
        failure = error;
      }
      this.throwIfEnded();
      if (!isTemporary(failure)) throw failure;
      await this.pauseAfter(failure);
    } while (this.leftMs > Math.min(SHORTEST_ATTEMPT_MS, this.timeoutMs / 4));

    // The failures of all members explain more than that of the last one.
    const outage = this.transport.connector.outage?.toError();
    throw outage && (hasCode(outage, WRONG_CLUSTER) || !detailsOf(failure)) ? outage : failure;
  }

  private async attempt<T>(send: (attempt: Attempt) => Promise<T>): Promise<T> {
    const { connector, login } = this.transport;
    this.throwIfEnded();
    const link = connector.current ?? (await this.waitFor(connector.link()));
    this.throwIfEnded();
    this.settings.check?.(link.generation);

    const token = this.settings.isAnonymous ? "" : login.token();
    const limitMs = Math.max(Math.min(this.attemptMs, this.leftMs, LONGEST_ATTEMPT_MS), 1);
    const startedAt = now();
    try {
      return await send(new Attempt(link, token, limitMs, this.settings));
    } catch (error) {
      if (detailsOf(error)?.needs_login && !this.settings.isAnonymous && this.logins < LOGINS_MAX) {
        // A member may learn of a new token a moment after the one that issued it.
        await sleep(this.logins++ * retryPauseMs());
        await this.waitFor(login.renew(token, error));
        return this.attempt(send);
      }
      if (this.isMembersFault(error, limitMs)) connector.noteFailure(link, error);
      // A member that fails at once says nothing about the time that the next one needs.
      if (now() - startedAt >= this.attemptMs / 2) this.attemptMs *= 2;
      throw error;
    }
  }

  private isMembersFault(error: unknown, limitMs: number): boolean {
    if (!isTemporary(error) || this.settings.signal?.aborted) return false;
    // The write's deadline has passed, at every member.
    if (detailsOf(error)?.log_time_ms) return false;
    // One call with a short timeout must not cost the others their connection to a healthy member.
    const isHurried = limitMs < FIRST_ATTEMPT_MS && this.timeoutMs < this.transport.settings.timeoutMs;
    return !(isHurried && error instanceof UnknownOutcomeError && this.leftMs < limitMs / 2);
  }

  /** Waits for a step that calls share, and that goes on if this call gives up. */
  private async waitFor<T>(step: Promise<T>): Promise<T> {
    if (await settlesWithin(step, this.leftMs, this.settings.signal, this.transport.closed)) return step;
    throw this.transport.connector.timeoutError();
  }

  private async pauseAfter(failure: unknown): Promise<void> {
    let pauseMs = retryPauseMs();
    if (isPaused(failure)) {
      pauseMs = PAUSED_RETRY_MS;
      if (this.settings.outlastsPause) this.deadline = now() + pauseMs + this.timeoutMs;
    } else if (this.settings.isAnonymous && failure instanceof NotProposedError && failure.code === "BUSY") {
      // Quick logins of a fleet would keep the members busy.
      pauseMs = randomBetween(200, 2000);
    }
    await sleep(Math.min(pauseMs, this.leftMs), this.settings.signal, this.transport.closed);
  }

  private throwIfEnded(): void {
    this.settings.signal?.throwIfAborted();
    this.transport.closed.throwIfAborted();
  }
}
