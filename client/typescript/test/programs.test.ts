/** The README's programs and the examples, each as a process of its own, and the protection of the environment's cluster. */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { test, type TestContext } from "node:test";

import { Client } from "oarlock-client";
import { startCluster } from "oarlock-client/testing";

import { run } from "./support.js";

const programs = [...readFileSync("README.md", "utf8").matchAll(/```js\n(.*?)```/gs)].map((match) => match[1]!);
const runProgram = async (code: string) => (await run("node", ["--input-type=module", "--eval", code])).stdout;

async function clusterFor(context: TestContext) {
  const cluster = await startCluster();
  context.after(() => cluster.close());
  return cluster;
}

function startExample(context: TestContext, name: string) {
  const env = { ...process.env, PORT: "0" };
  const example = spawn("node", [`build/examples/${name}.js`], { env, stdio: ["ignore", "ignore", "inherit"] });
  context.after(() => example.kill("SIGKILL"));
  return example;
}

test("the README's programs print what they say, and exit by themselves", async (context) => {
  await clusterFor(context);
  const [job, ...others] = programs;
  assert.equal((await Promise.all([job!, job!, job!].map(runProgram))).join(""), "report 1\n");
  for (const code of others) {
    assert.equal(await runProgram(code), [...code.matchAll(/\/\/ prints: (.*\n)/g)].map((match) => match[1]).join(""));
  }
});

test("the npm package contains every file to which its README links", async () => {
  const { stdout } = await run("npm", ["pack", "--dry-run", "--ignore-scripts", "--json"]);
  const [{ files }] = JSON.parse(stdout) as [{ files: { path: string }[] }];
  const packed = new Set(files.map(({ path }) => path));
  const targets = [...readFileSync("README.md", "utf8").matchAll(/\]\((?!https?:)([^)#]+)/g)].map((match) => match[1]!);
  const missing = targets.filter((target) => !packed.has(target));
  assert.deepEqual(missing, []);
});

test("the example service works, and deregisters at SIGTERM", async (context) => {
  const cluster = await clusterFor(context);
  const service = startExample(context, "service");
  const billing = await cluster.client().resolve("billing");
  const instance = await cluster.waitUntil(() => billing.instances()[0]);
  assert.equal((await fetch(`http://${instance.authority}`)).status, 200);
  const client = cluster.client();
  await cluster.waitUntil(() => client.get("/app/invoices-sent"));

  service.kill("SIGTERM");
  assert.deepEqual(await once(service, "exit"), [0, null]);
  assert.equal(await client.count("/oarlock/services/"), 0);
});

test("a shutdown ends the loops of watch and observe, and the session", async (context) => {
  const cluster = await clusterFor(context);
  await runProgram(`
    import { Client } from "oarlock-client";
    const client = new Client();
    await client.ephemeral("/present", "1");
    const watching = (async () => { for await (const _ of client.watch("/config/")); })();
    for await (const _ of client.observe("/billing")) void client.shutdown();
    await watching;
  `);
  assert.equal(await cluster.client().get("/present"), undefined);
});

test("each slot of the job in NestJS runs on one of three replicas", async (context) => {
  const cluster = await clusterFor(context);
  const client = cluster.client();
  const replicas = [1, 2, 3].map(() => startExample(context, "nestjs"));
  await cluster.waitUntil(async () => (await client.count("/app/reports/")) >= 4);

  for (const replica of replicas) replica.kill("SIGTERM");
  await Promise.all(replicas.map((replica) => once(replica, "exit")));
  assert.deepEqual(new Set((await client.range("/app/reports/")).entries.map(({ text }) => text)), new Set(["1"]));
});

test("a client of the environment reaches only a test cluster, which can take a shard away", async (context) => {
  const client = new Client();
  context.after(() => client.close());
  await assert.rejects(client.put("/a", "1"), /Call startCluster/);

  const cluster = await clusterFor(context);
  const causes: unknown[] = [];
  let hasStarted = false;
  await client.createPool("pool", { slots: 1 });
  const member = await client.joinPool("pool", "a", async (shard) => {
    hasStarted = true;
    await once(shard.stop, "abort");
    causes.push(shard.cause);
  });
  await cluster.waitUntil(() => hasStarted);
  await cluster.revokeShard("pool", 0);
  assert.equal(await cluster.waitUntil(() => causes[0]), "forced");
  await member.leave();
  await client.close();
});
