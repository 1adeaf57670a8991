/** The scenarios' driver for the TypeScript client. client/typescript/workspace.sh compiles it. */

import { createInterface } from "node:readline";

import { Client } from "oarlock-client";

import { type Calls, keyCalls, lockCalls, viewCalls, workCalls } from "./calls.js";
import { Cancelled, describeError, parseRequest, print, type Request, toMs } from "./protocol.js";

const cancellable = new Map<number, AbortController>();
const calls: Calls = { connect };
let client: Client | undefined;

function connect(r: Request): void {
  const created = new Client({
    endpoints: r.endpoints,
    sessionTimeoutMs: toMs(r.session_timeout),
    timeoutMs: toMs(r.timeout),
    discover: r.discover,
    caFile: r.cacert,
    certFile: r.cert,
    keyFile: r.cert_key,
    tokenFile: r.token_file,
    configFile: r.config_file,
    user: r.user,
    password: r.password,
    lineage: r.lineage,
    onClusterChange: ({ kind }) => print({ notice: "cluster_changed", kind }),
  });
  client = created;
  Object.assign(
    calls,
    clientCalls(created),
    keyCalls(created),
    lockCalls(created),
    viewCalls(created),
    workCalls(created),
  );
}

function clientCalls(client: Client): Calls {
  return {
    close: () => client.close(),
    shutdown: async (r) => ({ finished: await client.shutdown({ timeoutMs: toMs(r.limit) }) }),
    health: () => ({ ready: client.ready, healthy: client.health().healthy }),
    cancel: (r) => cancellable.get(r.target)?.abort(new Cancelled()),
    block: (r) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, toMs(r.seconds)),
  };
}

async function answer(request: Request): Promise<void> {
  const { id, call } = request;
  if (request.cancellable) cancellable.set(id, new AbortController());
  try {
    if (!calls[call]) throw new Error(`unknown call ${call}`);
    print({ id, ok: (await calls[call](request, cancellable.get(id)?.signal)) ?? {} });
  } catch (error) {
    print({ id, ...describeError(error) });
  }
  cancellable.delete(id);
}

async function shutDown(): Promise<void> {
  await client?.shutdown();
  process.stdout.write("", () => process.exit(0));
}

process.on("SIGTERM", () => void shutDown());
createInterface({ input: process.stdin })
  .on("line", (line) => void answer(parseRequest(line)))
  .on("close", () => process.exit(0));
