/** A replica of a service with a leader, a queue's worker, a registration, a readiness probe and a graceful shutdown. */

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "oarlock-client";

const client = new Client();
const address = process.env.HOST ?? "127.0.0.1";
const server = createServer((_request, response) => response.writeHead(client.ready ? 200 : 503).end());
await once(server.listen(Number(process.env.PORT ?? 8080), address), "listening");
process.once("SIGTERM", () => void client.shutdown().then(() => server.close()));

const { port } = server.address() as AddressInfo;
await client.register("billing", process.env.INSTANCE ?? "billing-1", { address, port });

const invoices = client.queue("/app/invoices");
await Promise.all([
  client.lead("/app/billing", async (lead) => {
    while (!lead.stop.aborted) {
      await invoices.put(new Date().toISOString(), { guard: lead });
      await sleep(500);
    }
  }),
  invoices.work((item) => item.complete([{ add: "/app/invoices-sent", delta: 1 }])),
]);
