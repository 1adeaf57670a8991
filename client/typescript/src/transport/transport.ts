/** The client's way to the cluster: reads, writes that happen at most once, and the discovery of members. */

import { randomUUID } from "node:crypto";

import { now } from "../clock.js";
import { ClosedError, detailsOf, NotProposedError, UnknownOutcomeError } from "../errors.js";
import type { Message, Method, ResponseOf } from "../messages.js";
import type { Settings } from "../settings/settings.js";
import { newController } from "../waiting.js";
import { type Data, encode } from "../wire.js";
import { Attempt, BACKGROUND_EXTRA_MS, Call, type CallSettings } from "./call.js";
import { Connector, FIRST_ATTEMPT_MS, type Link } from "./connector.js";
import type { Generation } from "./generation.js";
import { Login } from "./login.js";
import { WriteCopies } from "./write-copies.js";

export interface WriteSettings extends CallSettings {
  /** The idempotency key. By default, a random one. */
  key?: Data;
  guards?: object[];
  /** If true, the member reports whether the key belongs to another write. */
  detectsReuse?: boolean;
}

const DISCOVERY_INTERVAL_MS = 30_000;
const SITE_CHECK_INTERVAL_MS = 5000;
const SHORTEST_RETENTION_MS = 60_000;
const LONGEST_RETENTION_MS = 7_200_000;

export class Transport {
  readonly connector: Connector;
  readonly login: Login;
  private readonly closer = newController();
  readonly closed: AbortSignal = this.closer.signal;
  private nextDiscoveryAt = 0;

  constructor(readonly settings: Settings) {
    this.connector = new Connector(settings, this.closed);
    this.login = new Login(settings, (request) =>
      this.repeatable("Auth/Login", request, { isAnonymous: true, extraMs: FIRST_ATTEMPT_MS }),
    );
  }

  close(): void {
    this.closer.abort(new ClosedError("the client is closed"));
  }

  /** Runs the attempts of a call that changes nothing, so that its outcome is never unknown. */
  async withoutEffect<T>(call: CallSettings, send: (attempt: Attempt) => Promise<T>): Promise<T> {
    try {
      return await new Call(this, call).run(send);
    } catch (error) {
      throw error instanceof UnknownOutcomeError
        ? new NotProposedError(error.message, error.code || "UNAVAILABLE")
        : error;
    }
  }

  read<M extends Method>(method: M, request: object, call: CallSettings, options = {}): Promise<ResponseOf<M>> {
    return this.withoutEffect(call, (attempt) =>
      this.exchange(attempt, method, { ...request, options: { ...options, timeout_ms: attempt.serverTimeoutMs } }),
    );
  }

  /** Makes a call whose repetition does no harm. */
  repeatable<M extends Method>(method: M, request: object, call: CallSettings): Promise<ResponseOf<M>> {
    return this.withoutEffect(call, (attempt) => this.exchange(attempt, method, request));
  }

  /** Makes a write that happens at most once. */
  async write<M extends Method>(method: M, request: object, settings: WriteSettings): Promise<ResponseOf<M>> {
    const copies = new WriteCopies();
    const check = (generation: Generation) => {
      copies.checkGeneration(generation);
      settings.check?.(generation);
    };
    const call = new Call(this, { ...settings, check });
    const retainMs = Math.max(SHORTEST_RETENTION_MS, 2 * this.settings.timeoutMs, 2 * (settings.timeoutMs ?? 0));
    const idempotency = {
      key: encode(settings.key ?? randomUUID()),
      retain_ms: Math.ceil(Math.min(retainMs, LONGEST_RETENTION_MS)),
    };

    const sendCopy = async (attempt: Attempt) => {
      const { generation } = attempt.link;
      const options = {
        idempotency,
        guards: settings.guards,
        timeout_ms: attempt.serverTimeoutMs,
        not_after_ms: copies.deadline(generation, call.leftMs),
      };
      if (settings.detectsReuse) attempt.headers["grpc-metadata-oarlock-detect-reuse"] = "true";
      try {
        const response = await copies.send(this.exchange(attempt, method, { ...request, options }));
        generation.noteLogTime(response.header?.log_time_ms);
        return response;
      } catch (error) {
        generation.noteLogTime(detailsOf(error)?.log_time_ms);
        throw error;
      }
    };
    try {
      return await call.run(sendCopy);
    } catch (error) {
      throw copies.finalError(error);
    }
  }

  /** Takes note of a message that shows that the member works. */
  noteSuccess(link: Link, message: Message): void {
    this.connector.noteSuccess(link, message);
    if (!link.generation.logTimeMs) link.generation.noteLogTime(message.header?.log_time_ms);
    if (this.settings.discover && now() >= this.nextDiscoveryAt) void this.discover();
  }

  private async exchange<M extends Method>(attempt: Attempt, method: M, request: object): Promise<ResponseOf<M>> {
    const response = await attempt.send(method, request);
    this.noteSuccess(attempt.link, response);
    return response;
  }

  private async discover(): Promise<void> {
    const { members, generation } = this.connector;
    this.nextDiscoveryAt = Infinity;
    try {
      const call = { extraMs: BACKGROUND_EXTRA_MS };
      const response = await this.read("Cluster/ListMembers", {}, call, { consistency: "SERIALIZABLE" });
      if (generation === this.connector.generation) members.learn(response);
      await this.returnToOwnSite();
    } catch {
      // The client goes on with the endpoints that it knows.
    }
    this.nextDiscoveryAt = now() + (members.nearer().length > 0 ? SITE_CHECK_INTERVAL_MS : DISCOVERY_INTERVAL_MS);
  }

  private async returnToOwnSite(): Promise<void> {
    for (const endpoint of this.connector.members.nearer()) {
      let link;
      try {
        link = await this.connector.openLink(endpoint, FIRST_ATTEMPT_MS);
        // A linearizable read shows that the member reaches its leader.
        await new Attempt(link, this.login.token(), FIRST_ATTEMPT_MS).send("Cluster/ListMembers", {});
        this.connector.moveTo(link);
        return;
      } catch {
        link?.connection.destroy();
      }
    }
  }
}
