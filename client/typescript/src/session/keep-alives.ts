/**
 * The keep-alives of a session.
 *
 * They have a connection of their own, so that they never queue behind the program's calls. They keep it while it works,
 * because behind a load balancer each new connection may lead to a frozen member.
 */

import { now } from "../clock.js";
import { detailsOf, isPaused, isTemporary, messageOf, UnknownOutcomeError } from "../errors.js";
import { Attempt, PAUSED_RETRY_MS } from "../transport/call.js";
import { type Connector, FIRST_ATTEMPT_MS, type Link } from "../transport/connector.js";
import { ignore, Notifier, sleep } from "../waiting.js";
import type { Session } from "./session.js";

export class KeepAlives {
  private readonly connector: Connector;
  private readonly answered = new Notifier();
  private ownLink?: Link;
  /** The time at which the latest confirmed keep-alive was sent. */
  private confirmedAt = -Infinity;

  constructor(private readonly session: Session) {
    this.connector = session.runtime.transport.connector;
  }

  async run(): Promise<void> {
    const { timeoutMs, ended, runtime } = this.session;
    while (!ended.aborted) {
      const startedAt = now();
      await this.round(startedAt);

      // A lock that is granted after a pause is held back until the session is valid, so that retry comes soon.
      const retryMs = Math.min(timeoutMs / 20, this.connector.pausedAt >= startedAt ? PAUSED_RETRY_MS : Infinity);
      const due = Math.max(startedAt + retryMs, this.confirmedAt + timeoutMs / 3, now());
      await sleep(due - now(), ended);
      if (now() - due > timeoutMs / 6) {
        const seconds = ((now() - due) / 1000).toFixed(1);
        runtime.log.warn(
          `a keep-alive starts ${seconds} s late: the event loop was blocked, or the process was paused`,
        );
      }
    }
    this.ownLink?.connection.destroy();
  }

  /** Waits only briefly, and then leaves silent members. A later response still counts, so slow ones cost no lock. */
  private async round(startedAt: number): Promise<void> {
    const { timeoutMs, ended } = this.session;
    const silent = new Set<Link>();
    const send = async (link: Link) => {
      silent.add(link);
      const isHealthy = await this.send(link);
      silent.delete(link);
      return isHealthy;
    };

    if (this.ownLink && !this.connector.isUsable(this.ownLink)) this.dropOwnLink();
    const senders = this.ownLink ? [send(this.ownLink)] : [this.connector.link().then(send), this.onNewLink(send)];
    let isOver = false;
    void Promise.allSettled(senders).then(() => {
      isOver = true;
      this.answered.notify();
    });

    const limitMs = Math.max(timeoutMs / 10, Math.min(timeoutMs / 6, FIRST_ATTEMPT_MS));
    if (await this.answered.until(() => isOver || this.confirmedAt >= startedAt, limitMs, ended)) return;
    for (const link of silent)
      this.leave(link, new UnknownOutcomeError(`${link.connection.endpoint} did not answer a keep-alive`));
  }

  private async onNewLink(send: (link: Link) => Promise<boolean>): Promise<void> {
    // During an outage, the connector's pause limits the attempts.
    if (this.connector.whyUnreachable() && !this.connector.current) return;
    const link = await this.connector.openLink(this.connector.members.current, this.session.timeoutMs / 2);
    const isHealthy = await send(link);
    if (isHealthy && !this.ownLink && !this.session.ended.aborted) this.ownLink = link;
    else link.connection.destroy();
  }

  /** Returns false if the member has failed. */
  private async send(link: Link): Promise<boolean> {
    const { session } = this;
    const { transport, log } = session.runtime;
    const token = transport.login.token();
    // Validity counts from here, because the response may wait for any time on its way.
    const sentAt = now();
    try {
      session.checkGeneration(link.generation);
      const response = await new Attempt(link, token, session.timeoutMs).send("Sessions/KeepAlive", {
        session: session.id,
      });
      if (link === this.connector.current) transport.noteSuccess(link, response);
      session.checkCluster(response);
      session.extendValidity(sentAt + Number(response.valid_for_ms ?? 0));
      if (response.valid_for_ms) this.confirmedAt = Math.max(this.confirmedAt, sentAt);
      this.answered.notify();
    } catch (error) {
      session.checkError(error);
      if (isTemporary(error)) {
        this.leave(link, error);
        return isPaused(error);
      }
      if (detailsOf(error)?.needs_login) transport.login.renew(token, error).catch(ignore);
      else if (!session.ended.aborted) log.warn(`cannot keep session ${session.id} alive: ${messageOf(error)}`);
    }
    return true;
  }

  private leave(link: Link, error: unknown): void {
    this.connector.noteFailure(link, error);
    if (link === this.ownLink && !isPaused(error)) this.dropOwnLink();
  }

  private dropOwnLink(): void {
    this.ownLink?.connection.retire();
    this.ownLink = undefined;
  }
}
