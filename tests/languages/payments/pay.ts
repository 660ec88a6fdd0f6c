// Pays the orders on stdin with the generated client. The program `check-payments` describes the lines.

import { createInterface } from "node:readline";

import { PaymentsClient } from "./clients/payments.js";
import { OutcomeUnknown } from "./clients/rpcnet/index.js";

const clients = new Map<string, PaymentsClient>();

function clientFor(nodes: string[]): PaymentsClient {
  const client = clients.get(nodes.join()) ?? new PaymentsClient(nodes, { timeoutMs: 60_000 });
  clients.set(nodes.join(), client);
  return client;
}

async function pay(client: PaymentsClient, order: number): Promise<string> {
  try {
    return `paid ${await client.pay({ order })}`;
  } catch (error) {
    return error instanceof OutcomeUnknown ? "unknown" : `failed ${error}`;
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const [order, ...nodes] = line.split(" ");
  void pay(clientFor(nodes), Number(order)).then((outcome) => console.log(`${order} ${outcome}`));
}
