/** One HTTP/2 connection. Even behind a TCP load balancer, all its requests reach the same member. */

import { lookup } from "node:dns";
import * as http2 from "node:http2";
import { isIP, type LookupFunction, connect as connectTcp, type Socket } from "node:net";
import { clearTimeout, setImmediate, setTimeout } from "node:timers";
import { connect as connectTls, type SecureContext } from "node:tls";

import { now } from "../clock.js";
import { messageOf, NotProposedError, OarlockError, UnknownOutcomeError } from "../errors.js";
import type { Method, ResponseOf } from "../messages.js";
import { loadTls, type Settings } from "../settings/settings.js";
import { type Endpoint, isSecure } from "../settings/values.js";
import { ignore, newController, onAbort } from "../waiting.js";
import { isSuccess, parseResponse, parseStreamLine, type ResponseHeaders } from "./responses.js";

export interface RequestOptions {
  headers?: Record<string, string>;
  /** The longest wait for the response, or for the first message of a stream. */
  timeoutMs: number;
  /** Ends a stream or a long poll. These also end when the connection is retired. */
  signal?: AbortSignal;
}

const STREAM_WINDOW_BYTES = 1 << 20;
const CONNECTION_WINDOW_BYTES = 16 << 20;
// Node's default of 10 MiB would break the connection when a program writes many large values at once.
const MEMORY_MIB = 4096;

/** Chooses among the addresses of a DNS name the one whose last failure is longest ago. */
export class AddressBook {
  private readonly failedAt = new Map<string, number>();

  noteFailure(address: string): void {
    this.failedAt.set(address, now());
  }

  readonly lookup: LookupFunction = (name, _options, callback) => {
    lookup(name, { all: true }, (error, addresses = []) => {
      const failedAt = (address: string) => this.failedAt.get(address) ?? 0;
      const [best] = addresses.toSorted((a, b) => failedAt(a.address) - failedAt(b.address));
      callback(error, best?.address ?? "", best?.family);
    });
  };
}

export class Connection {
  private readonly socket: Socket;
  private readonly session: http2.ClientHttp2Session;
  private readonly retired = newController();
  private openRequests = 0;
  private address?: string;
  private failure?: Error;

  constructor(
    readonly endpoint: Endpoint,
    settings: Settings,
    private readonly addresses: AddressBook,
  ) {
    this.socket = openSocket(endpoint, settings, addresses.lookup).unref();
    this.socket.once("lookup", (_error, address: string) => (this.address = address));
    this.session = http2.connect(endpoint, {
      createConnection: () => this.socket,
      maxSessionMemory: MEMORY_MIB,
      settings: { enablePush: false, initialWindowSize: STREAM_WINDOW_BYTES },
    });
    this.session.on("error", (error: Error) => (this.failure = error));
    this.session.once("connect", () => this.isOpen && this.session.setLocalWindowSize(CONNECTION_WINDOW_BYTES));
  }

  get isOpen(): boolean {
    return !this.session.closed && !this.session.destroyed;
  }

  /** Makes the next connection to the same name prefer another address. */
  noteFailure(): void {
    if (this.address) this.addresses.noteFailure(this.address);
  }

  /** Ends streams and long polls, and closes the connection when the other requests have ended. */
  retire(): void {
    this.retired.abort();
    this.session.close();
    // A frozen member never confirms the end of the connection.
    if (this.openRequests === 0) this.destroy();
  }

  destroy(): void {
    this.retired.abort();
    this.session.destroy();
    this.socket.destroy();
  }

  onClose(listener: () => void): void {
    this.socket.once("close", listener);
  }

  async request<M extends Method>(method: M, body: object, options: RequestOptions): Promise<ResponseOf<M>> {
    const exchange = this.begin(method, body, options);
    const chunks: Buffer[] = [];
    exchange.stream.on("data", (chunk: Buffer) => chunks.push(chunk));
    await exchange.within(options.timeoutMs, new Promise((resolve) => exchange.stream.once("close", resolve)));

    if (!exchange.isComplete) throw this.lossOf(exchange);
    return parseResponse(this.endpoint, exchange.headers, Buffer.concat(chunks).toString()) as ResponseOf<M>;
  }

  /** Yields the messages of a stream. It reads only as fast as its caller, whose own time does not count as silence. */
  async *stream<M extends Method>(
    method: M,
    body: object,
    options: RequestOptions & { silenceMs: number },
  ): AsyncGenerator<ResponseOf<M>, void> {
    const exchange = this.begin(method, body, options);
    const chunks = exchange.stream.setEncoding("utf8")[Symbol.asyncIterator]() as AsyncIterator<string, undefined>;
    let timeoutMs = options.timeoutMs;
    let rest = "";
    try {
      for (;;) {
        const chunk = (await exchange.within(timeoutMs, chunks.next().catch(ignore)))?.value;
        if (chunk === undefined) break;
        timeoutMs = options.silenceMs;

        const lines = isSuccess(exchange.headers) ? chunk.split("\n") : [chunk];
        lines[0] = rest + lines[0];
        rest = lines.pop()!;
        for (const line of lines) yield parseStreamLine(this.endpoint, line) as ResponseOf<M>;
      }
      if (!exchange.isComplete) throw this.lossOf(exchange);
      if (!isSuccess(exchange.headers) || rest) parseResponse(this.endpoint, exchange.headers, rest);
    } finally {
      exchange.cancel("the stream was closed");
    }
  }

  private begin(method: Method, body: object, { headers, signal }: RequestOptions): Exchange {
    const text = JSON.stringify(body);
    let stream;
    try {
      const head = { ":method": "POST", ":path": `/v1/api/${method}`, "content-type": "application/json" };
      stream = this.session.request({ ...head, ...headers });
    } catch (error) {
      throw new NotProposedError(`cannot send to ${this.endpoint}: ${messageOf(error)}`, "UNAVAILABLE");
    }
    stream.end(text);

    this.openRequests++;
    const exchange = new Exchange(stream);
    const unsubscribe =
      signal && onAbort([signal, this.retired.signal], () => exchange.cancel("the wait was cut short"));
    stream.once("close", () => {
      unsubscribe?.();
      if (--this.openRequests === 0 && this.retired.signal.aborted) this.destroy();
    });
    return exchange;
  }

  private lossOf(exchange: Exchange): OarlockError {
    const message = `${this.endpoint} did not answer: ${this.failure?.message ?? exchange.failure ?? "the connection was closed"}`;
    // Only with this code does HTTP/2 promise that the member has not begun the request.
    const isRefused = exchange.stream.rstCode === http2.constants.NGHTTP2_REFUSED_STREAM;
    return isRefused ? new NotProposedError(message, "UNAVAILABLE") : new UnknownOutcomeError(message);
  }
}

/** One request and its response. */
class Exchange {
  headers: ResponseHeaders = {};
  failure?: string;

  constructor(readonly stream: http2.ClientHttp2Stream) {
    stream.once("response", (headers) => (this.headers = headers));
    stream.on("error", (error: Error) => (this.failure ??= messageOf(error.cause ?? error)));
  }

  get isComplete(): boolean {
    return this.stream.readableEnded && !this.stream.rstCode && !this.failure && ":status" in this.headers;
  }

  cancel(reason: string): void {
    if (this.stream.destroyed) return;
    this.failure ??= reason;
    this.stream.close(http2.constants.NGHTTP2_CANCEL);
    this.stream.destroy();
  }

  /** Cancels the request unless a step of it ends in time. */
  async within<T>(timeoutMs: number, step: Promise<T>): Promise<T> {
    let isWaiting = true;
    // After a blocked event loop, timers run before sockets are read. A response that has arrived must count.
    const expire = () => setImmediate(() => isWaiting && this.cancel("no response in time"));
    const timer = setTimeout(expire, Math.ceil(timeoutMs)).unref();
    try {
      return await step;
    } finally {
      isWaiting = false;
      clearTimeout(timer);
    }
  }
}

function openSocket(endpoint: Endpoint, settings: Settings, lookup: LookupFunction): Socket {
  const host = new URL(endpoint).hostname.replace(/^\[|\]$/g, "");
  const target = { host, port: Number(endpoint.split(":").at(-1)), lookup, autoSelectFamily: false };
  if (!isSecure(endpoint)) return connectTcp(target);
  return connectTls({
    ...target,
    servername: isIP(host) ? undefined : host,
    secureContext: reloadTls(settings),
    rejectUnauthorized: !settings.insecureSkipTlsVerify,
    ALPNProtocols: ["h2"],
  });
}

/** Loads files that were valid when the client was created. A failure may pass, so it must not end views and watches. */
function reloadTls(settings: Settings): SecureContext {
  try {
    return loadTls(settings);
  } catch (error) {
    throw new NotProposedError(messageOf(error), "UNAVAILABLE");
  }
}
