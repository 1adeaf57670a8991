/** The registration of an instance: a loop of `Registry.Register`, and `Deregister` at its end. */

import { randomBytes, randomUUID } from "node:crypto";

import { RejectedError, UnknownOutcomeError } from "../errors.js";
import type { ResponseOf } from "../messages.js";
import type { Runtime } from "../runtime.js";
import { KeptRecord, type SyncStep } from "../session/kept-record.js";
import type { Session } from "../session/session.js";
import { LONGEST_POLL_MS } from "../transport/call.js";
import { encodeInstance, type InstanceHealth, type InstanceOptions, isUsable } from "./instance.js";

/**
 * A registered instance. It returns after its session has expired, and becomes `draining` at shutdown. It ends if an
 * operator deregisters it.
 */
export interface Registration extends AsyncDisposable {
  /** Reports the instance's health. Throws a `RejectedError` if it was deregistered, or another process has its name. */
  setHealth(health: InstanceHealth, reason?: string): Promise<void>;
  /** Deregisters the instance. After the client's timeout, that goes on in the background. */
  close(): Promise<void>;
}

type Response = ResponseOf<"Registry/Register">;

export class KeptInstance extends KeptRecord<InstanceOptions> implements Registration {
  private readonly names: object;
  private sent = { record: "", sequence: 0 };
  /** The last response, with the sequence and the session of its request. */
  private answered?: Response & { sequence: number; session: Session };

  constructor(runtime: Runtime, service: string, instance: string, options: InstanceOptions) {
    super(runtime, `the instance ${service}/${instance}`, options);
    this.names = { service, instance, registration: (randomBytes(8).readBigUInt64BE() || 1n).toString() };
    if (["0.0.0.0", "::"].includes(options.address)) {
      runtime.log.warn(`the address ${options.address} is only for listening; register one that others can reach`);
    }
  }

  setHealth(health: InstanceHealth, healthReason = ""): Promise<void> {
    return this.write({ ...this.latest, health, healthReason });
  }

  protected async sync({ session, value, isAwaited, interrupted }: SyncStep<InstanceOptions>): Promise<void> {
    const isDraining = this.runtime.stopping.aborted && isUsable(value);
    const record = encodeInstance(isDraining ? { ...value, health: "draining", healthReason: "shutdown" } : value);
    if (record !== this.sent.record) this.sent = { record, sequence: this.sent.sequence + 1 };

    // After a replacement, the state names revisions and sessions of the former cluster.
    const { answered, sent } = this;
    const state = answered?.session.generation.replacements === session.generation.replacements ? answered.state : "";
    const request = { ...this.names, ...sent, session: session.id, state };
    const hasNews = isAwaited || answered?.sequence !== sent.sequence || answered.session !== session;

    this.session = session;
    const response = hasNews
      ? await session.writeUntilDecided("Registry/Register", request)
      : await this.poll(session, request, interrupted);
    this.answered = { ...response, sequence: sent.sequence, session };

    if (response.status === "DEREGISTERED") {
      this.giveUp(new RejectedError(`an operator has deregistered ${this.description}`, "KEY_NOT_FOUND"));
    } else if (response.status === "REPLACED" && isAwaited) {
      // The program hears of it, so the instance must not return later.
      this.giveUp(new RejectedError(`another process has taken over ${this.description}`, "KEY_EXISTS"));
    } else if (response.status === "REPLACED" && answered?.status !== "REPLACED") {
      this.runtime.log.warn(
        `another process has registered ${this.description}; this one returns when the name is free`,
      );
    }
  }

  protected async remove(session: Session): Promise<void> {
    // A first call that was refused has written nothing.
    if (!this.answered) return;
    const call = { signal: session.ended, check: session.checkGeneration };
    await this.runtime.transport.repeatable("Registry/Deregister", { ...this.names, session: session.id }, call);
  }

  /** Waits for a change that an operator or another process makes. */
  private async poll(session: Session, request: object, signal: AbortSignal): Promise<Response> {
    const key = randomUUID();
    try {
      const settings = { key, signal, pollMs: LONGEST_POLL_MS };
      return await session.write("Registry/Register", { ...request, wait_ms: LONGEST_POLL_MS }, settings);
    } catch (error) {
      // The call of a replaced instance can create the record. Without an outcome, it could do so after `Deregister`.
      if (!(error instanceof UnknownOutcomeError) || this.answered?.status !== "REPLACED") throw error;
      return session.writeUntilDecided("Registry/Register", request, key);
    }
  }
}
