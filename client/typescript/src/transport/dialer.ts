/** Opens connections, and asks each member for its cluster before it gets any other request. */

import { NotProposedError, UnknownOutcomeError } from "../errors.js";
import type { Method, ResponseOf } from "../messages.js";
import type { Settings } from "../settings/settings.js";
import { type Endpoint, isSecure } from "../settings/values.js";
import { Notifier } from "../waiting.js";
import { type Answer, parseIdentity } from "./binding.js";
import { AddressBook, Connection } from "./connection.js";

/** A connection whose member has answered `Identify`. */
export interface Candidate extends Answer {
  readonly connection: Connection;
}

const RELEASE_LEVEL = 6;

export class Dialer {
  private readonly addresses = new AddressBook();
  private readonly connections = new Set<Connection>();

  constructor(
    private readonly settings: Settings,
    private readonly closed: AbortSignal,
  ) {
    closed.addEventListener("abort", () => this.connections.forEach((connection) => connection.destroy()));
  }

  async dial(endpoint: Endpoint, timeoutMs: number): Promise<Candidate> {
    this.closed.throwIfAborted();
    const connection = new Connection(endpoint, this.settings, this.addresses);
    this.connections.add(connection);
    connection.onClose(() => this.connections.delete(connection));

    const identity = parseIdentity(await greet(connection, "Identity/Identify", timeoutMs));
    return { connection, identity, isGiven: this.settings.endpoints.includes(endpoint) };
  }
}

/** Throws if the cluster lacks calls that this client needs. Otherwise returns the member's log time. */
export async function checkReleaseLevel(connection: Connection, timeoutMs: number): Promise<string | undefined> {
  const { header, release_level: level = 0 } = await greet(connection, "Features/Get", timeoutMs);
  if (level >= RELEASE_LEVEL) return header?.log_time_ms;

  // The error is temporary, because the level of a new cluster rises only after its first election.
  connection.destroy();
  throw new NotProposedError(
    `this client needs release level ${RELEASE_LEVEL}, but ${connection.endpoint} has level ${level}. Upgrade all ` +
      "members to Oarlock 0.6 or later, and check with `oarlock status` that they have a leader and nothing holds the upgrade",
    "UNAVAILABLE",
  );
}

/** Makes a request without credentials, because the member may be a stranger's. Closes a connection that fails. */
async function greet<M extends Method>(connection: Connection, method: M, timeoutMs: number): Promise<ResponseOf<M>> {
  try {
    return await connection.request(method, {}, { timeoutMs });
  } catch (error) {
    connection.noteFailure();
    connection.destroy();
    if (!(error instanceof UnknownOutcomeError)) throw error;
    throw new NotProposedError(error.message.trim() + adviceFor(connection.endpoint, error.message), "UNAVAILABLE");
  }
}

export function adviceFor(endpoint: Endpoint, failure: string): string {
  if (/ECONNREFUSED|ENOTFOUND|EAI_AGAIN/.test(failure)) return ". Check the endpoints (OARLOCK_ENDPOINTS)";
  if (/wrong version number|packet length/.test(failure)) return ". If the member has no TLS, use http://";
  if (failure.includes("alert")) {
    // A member's peer port also refuses a client's certificate.
    return ". Check certFile and keyFile (OARLOCK_CERT and OARLOCK_CERT_KEY), and that the endpoint is a client port";
  }
  if (failure.includes("certificate")) return ". Check caFile (OARLOCK_CACERT), and the host name";
  if (isSecure(endpoint) || failure.includes("in time")) return "";
  return ". If the member expects TLS, use https:// and caFile. A proxy must pass TCP or HTTP/2";
}

/** Questions to several members at once. */
export class Survey {
  readonly answers: Candidate[] = [];
  readonly failures = new Map<Endpoint, unknown>();
  private readonly changed = new Notifier();
  private pending: number;
  private isOver = false;

  constructor(dialer: Dialer, endpoints: readonly Endpoint[], timeoutMs: number) {
    this.pending = endpoints.length;
    for (const endpoint of endpoints) void this.ask(dialer, endpoint, timeoutMs);
  }

  /** Waits until all members have answered or failed, the answers are enough, or the time is over. */
  async wait(isEnough: (answers: Candidate[]) => boolean = () => false, ms = Infinity): Promise<void> {
    await this.changed.until(() => this.pending === 0 || isEnough(this.answers), ms);
  }

  /** Closes all connections but the chosen one, also those that answer later. */
  end(chosen?: Candidate): void {
    this.isOver = true;
    for (const answer of this.answers) if (answer !== chosen) answer.connection.destroy();
  }

  private async ask(dialer: Dialer, endpoint: Endpoint, timeoutMs: number): Promise<void> {
    try {
      const answer = await dialer.dial(endpoint, timeoutMs);
      if (this.isOver) answer.connection.destroy();
      else this.answers.push(answer);
    } catch (error) {
      this.failures.set(endpoint, error);
    }
    this.pending--;
    this.changed.notify();
  }
}
