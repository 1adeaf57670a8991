/**
 * A real member for your tests, which can take locks, leads and shards away from your program. It suits any test runner.
 *
 * Importing this module protects the cluster that the environment names. A client that takes its endpoints from there,
 * even one that exists already, uses the newest open test cluster, or throws. Child processes get the same through their
 * variables. To reach another cluster on purpose, pass `endpoints` from a variable of your own.
 */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { devNull, tmpdir } from "node:os";
import { join } from "node:path";

import { Client } from "./client.js";
import { now } from "./clock.js";
import { InvalidError } from "./errors.js";
import { readHolders } from "./locks/elections.js";
import type { ClientOptions } from "./settings/options.js";
import { resolveSettings } from "./settings/settings.js";
import { NO_CLUSTER, testTarget } from "./settings/test-target.js";
import { Transport } from "./transport/transport.js";
import { ignore, keepProcessAlive, sleep } from "./waiting.js";
import { encode } from "./wire.js";

/** The options of `startCluster`. */
export interface TestClusterOptions {
  /** The path of the command line. By default `oarlock`, from the `PATH`. */
  program?: string;
  /** The limit for the start and for every later wait. By default 60,000. */
  timeoutMs?: number;
}

/** An empty cluster of one member on a free loopback port. While it is the newest open one, `new Client()` uses it. */
export interface TestCluster extends AsyncDisposable {
  /** The member's URL. */
  readonly endpoint: string;
  /** Returns a new client, which ends with the cluster. */
  client(options?: ClientOptions): Client;
  /** Waits until a lock or an election has holders, and takes it from them. Their cause is `revoked`. */
  revoke(name: string): Promise<void>;
  /** Waits until a shard has an owner, and takes it away. The cause is `forced`, and the pool assigns it again. */
  revokeShard(pool: string, shard: string | number): Promise<void>;
  /** Returns the first truthy result of `condition`. Throws if there is none in time. */
  waitUntil<T>(condition: () => T | Promise<T>): Promise<NonNullable<T>>;
  /** Closes the clients that `client` has returned, stops the member, and deletes its data. */
  close(): Promise<void>;
}

const POLL_INTERVAL_MS = 20;
/** The variables that belong to the cluster in `OARLOCK_ENDPOINTS`. */
const CLUSTER_VARIABLE =
  /^OARLOCK_(CONTEXT|LINEAGE|CACERT|CERT(_KEY)?|INSECURE_\w+|USER|PASSWORD\w*|AUTH_JWT_TOKEN|TOKEN_FILE)$/;
const openEndpoints = new Set<string>();

/** Starts `oarlock dev`, and waits until it serves. */
export async function startCluster({
  program = "oarlock",
  timeoutMs = 60_000,
}: TestClusterOptions = {}): Promise<TestCluster> {
  const { endpoint, stop } = await startMember(program, timeoutMs);
  openEndpoints.add(endpoint);
  redirectToNewest();

  const transport = new Transport(resolveSettings({ endpoints: endpoint, timeoutMs }));
  const operator = new Client({ endpoints: endpoint, timeoutMs });
  const clients = [operator];
  const close = async () => {
    await Promise.all(clients.map((client) => client.close()));
    transport.close();
    openEndpoints.delete(endpoint);
    redirectToNewest();
    await stop();
  };
  await operator.get("/").catch(async (error: unknown) => {
    await close();
    throw error;
  });

  return {
    endpoint,
    close,
    [Symbol.asyncDispose]: close,
    waitUntil: (condition) => poll(condition, "the condition", timeoutMs),
    client(options) {
      const client = new Client({ ...options, endpoints: endpoint });
      clients.push(client);
      return client;
    },
    async revoke(name) {
      const holders = () => readHolders(transport, name, {}).then((found) => (found.length > 0 ? found : undefined));
      for (const { claim } of await poll(holders, `a holder of ${name}`, timeoutMs)) {
        await transport.write("Locks/Revoke", { name: encode(name), claim }, {});
      }
    },
    async revokeShard(pool, shard) {
      const routes = await operator.routes(pool);
      await poll(() => routes.owner(shard), `an owner of shard ${shard}`, timeoutMs).finally(() => routes.close());
      await transport.write("Pools/Force", { pool: encode(pool), shard: encode(String(shard)) }, {});
    },
  };
}

async function startMember(program: string, timeoutMs: number) {
  const folder = mkdtempSync(join(tmpdir(), "oarlock-test-"));
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("OARLOCK_"));
  const env = { ...Object.fromEntries(inherited), TMPDIR: folder, OARLOCK_CONFIG: devNull };
  const member = spawn(program, ["dev", "--nodes=1", "--port=0"], { env, stdio: ["ignore", "pipe", "pipe"] });

  let output = "";
  let failure: Error | undefined;
  for (const stream of [member.stdout, member.stderr])
    stream.on("data", (chunk: Buffer) => (output += chunk.toString()));
  const ended = once(member, "close").then(
    ([code]) => (failure = new Error(`\`oarlock dev\` ended with exit code ${code}: ${output}`)),
    () => (failure = new InvalidError(`cannot start the program ${program}; install Oarlock, or add it to the PATH`)),
  );

  const kill = () => member.kill("SIGKILL");
  const removeData = () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
  const cleanUpAtExit = () => [kill(), removeData()];
  process.once("exit", cleanUpAtExit);
  const stop = async () => {
    process.off("exit", cleanUpAtExit);
    kill();
    await ended;
    removeData();
  };

  const announcedEndpoint = () => {
    if (failure) throw failure;
    return /export OARLOCK_ENDPOINTS=(.*)\n/.exec(output)?.[1];
  };
  try {
    return { endpoint: await poll(announcedEndpoint, "the start of `oarlock dev`", timeoutMs), stop };
  } catch (error) {
    await stop().catch(ignore);
    throw error;
  }
}

async function poll<T>(
  condition: () => T | Promise<T>,
  description: string,
  timeoutMs: number,
): Promise<NonNullable<T>> {
  const deadline = now() + timeoutMs;
  for (;;) {
    const result = await condition();
    if (result) return result;
    if (now() >= deadline) throw new Error(`waited ${timeoutMs} ms for ${description}`);
    await keepProcessAlive(sleep(POLL_INTERVAL_MS));
  }
}

function redirectToNewest(): void {
  for (const name of Object.keys(process.env)) if (CLUSTER_VARIABLE.test(name)) delete process.env[name];
  process.env.OARLOCK_ENDPOINTS = testTarget.endpoint = [...openEndpoints].at(-1) ?? NO_CLUSTER;
  process.env.OARLOCK_CONFIG = devNull;
}

redirectToNewest();
