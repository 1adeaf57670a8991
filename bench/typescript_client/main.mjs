// Compares Oarlock's TypeScript client on Oarlock with npm's etcd3 on etcd. bench/typescript-client starts both clusters.

import { Etcd3 } from "etcd3";
import { Client } from "oarlock-client";

const [oarlockEndpoints, etcdEndpoints, rounds, seconds] = process.argv.slice(2);
const oarlock = new Client({ endpoints: oarlockEndpoints });
const etcd = new Etcd3({ hosts: etcdEndpoints.split(",") });
const VALUE = "x".repeat(256);

// Each caller has a key and a lock of its own, because a lock of etcd3 fails instead of waiting.
const WORKLOADS = {
  puts: [(name) => oarlock.put(name, VALUE), (name) => etcd.put(name).value(VALUE).exec()],
  "lock cycles": [(name) => oarlock.withLock(name, () => {}), (name) => etcd.lock(`${name}/lock`).do(() => {})],
};

async function rate(operation, callers, milliseconds) {
  const began = performance.now();
  let count = 0;
  const repeat = async (_, caller) => {
    for (; performance.now() - began < milliseconds; count++) await operation(`/bench/${caller}`);
  };
  await Promise.all(Array.from({ length: callers }, repeat));
  return Math.round((1000 * count) / (performance.now() - began));
}

function summary(rates) {
  const sorted = rates.toSorted((a, b) => a - b);
  return `${sorted[sorted.length >> 1]} (${sorted[0]} to ${sorted.at(-1)})`;
}

console.log("| per second | callers | Oarlock | etcd3 on etcd |\n| --- | --- | --- | --- |");
for (const [name, operations] of Object.entries(WORKLOADS)) {
  for (const callers of [1, 32]) {
    const rates = operations.map(() => []);
    // The sides take turns, so that other load on the machine strikes both. Round 0 warms up.
    for (let round = 0; round <= rounds; round++) {
      for (const [side, operation] of operations.entries())
        rates[side].push(await rate(operation, callers, 1000 * seconds));
    }
    console.log(`| ${name} | ${callers} | ${rates.map((side) => summary(side.slice(1))).join(" | ")} |`);
  }
}
console.log(`\nMedians of ${rounds} rounds of ${seconds} s, with the least and the greatest.`);
etcd.close();
await oarlock.close();
