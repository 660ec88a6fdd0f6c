// Calls `Samples` with the generated TypeScript clients. tsc checks the calls, as a user's code.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { mock, test } from "node:test";
import { BasicsClient } from "./clients/basics.js";
import { Channel, type Method, MethodError } from "./clients/rpcnet/index.js";
import { parse, stringify } from "./clients/rpcnet/json.js";
import { FindErrorException, SamplesClient } from "./clients/samples.js";

const url = String(process.env.SAMPLES_URL);
const client = new SamplesClient(url, { timeoutMs: 60_000 });

/** Returns the description that a client passes to its channel for a method. */
function describe(client: object, name: string): Method {
  const call = mock.method(Channel.prototype, "call", () => {});
  Reflect.get(client, name).call(client);
  call.mock.restore();
  return call.mock.calls[0]?.arguments[0] as Method;
}

test("each value returns unchanged", async () => {
  const { echoes } = parse(readFileSync("values.json", "utf8")) as { echoes: Record<string, unknown[]> };

  for (const [path, values] of Object.entries(echoes)) {
    const caller = path.startsWith("Basics/") ? new BasicsClient(url, { timeoutMs: 60_000 }) : client;
    const name = path.replace(/.*\//, "").replace(/_(.)/g, (_, letter) => letter.toUpperCase());
    const codec = describe(caller, name).result;

    for (const data of values) {
      const result = await Reflect.get(caller, name).call(caller, { value: codec.decode(data) });
      assert.deepEqual(parse(stringify(codec.encode(result))), data, path);
    }
  }
});

test("a result of one service is an argument of another", async () => {
  const line = await client.find({ id: 1n });
  assert.deepEqual(await new BasicsClient(url, { timeoutMs: 60_000 }).echoLine({ value: line }), line);
});

test("values have the types of TypeScript", async () => {
  const line = await client.echoLine({ value: { product: "tea", count: 2, weight: 0.25 } });
  assert.deepEqual([line.weight * 2, line.note], [0.5, null]);
  assert.deepEqual(await client.echoFigure({ value: { Huge: 2n ** 128n - 1n } }), { Huge: 2n ** 128n - 1n });
  assert.deepEqual(await client.echoJson({ value: [1, 0.5, 2n ** 53n + 1n, '\\"7'] }), [1, 0.5, 2n ** 53n + 1n, '\\"7']);
  assert.equal(await client.import({ from: "a", class: 1 }), "a 1 None");

  const bytes = new Uint8Array(300_000).map((_, index) => index);
  assert.deepEqual(await client.echoBytes({ value: bytes }), bytes);

  const maps = {
    by_name: { "7": -0 },
    by_number: new Map([[7, "7"]]),
    by_id: new Map([[-(2n ** 63n), 1n]]),
    by_position: new Map<[number, number], boolean>([[[1, -2], true]]),
  };
  assert.deepEqual(await client.echoMaps({ value: maps }), maps);

  const floats = { single: NaN, double: -Infinity };
  assert.deepEqual(await client.echoFloats({ value: floats }), floats);
});

test("errors are typed", async () => {
  const error = await client.find({ id: 2n ** 53n + 1n }).catch((error: unknown) => error);
  assert(error instanceof FindErrorException && error.error !== "Locked");
  assert.deepEqual([error.error.NotFound.id, error.executed], [2n ** 53n + 1n, "yes"]);

  await assert.rejects(client.fail({ message: "out of tea" }), MethodError);
});

test("a request id pays once", async () => {
  const receipt = await client.pay({ cents: 5n }, { requestId: "order-8" });
  assert.equal(await client.pay({ cents: 5n }, { requestId: "order-8" }), receipt);
  assert.equal(await client.pay({ cents: 5n }), receipt + 1n);
});

test("a started request has a typed status", async () => {
  assert.deepEqual(await client.orderStatus({ requestId: randomUUID() }), { state: "unknown" });

  const placed = await client.orderStatus({ requestId: await client.orderStart({ id: 2n ** 64n - 1n }), waitMs: 60_000 });
  assert(placed.state === "succeeded");
  assert.equal(placed.result + 1n, 2n ** 64n);

  const locked = await client.orderStatus({ requestId: await client.orderStart({ id: 2n }), waitMs: 60_000 });
  assert(locked.state === "failed" && locked.error instanceof FindErrorException);
  assert.equal(locked.error.error, "Locked");
});

test("an open request has its step", async () => {
  const query = { requestId: await client.orderStart({ id: 1n, product: "backorder" }), waitMs: 10 };

  let status = await client.orderStatus(query);
  while (status.state === "open" && status.step === null) status = await client.orderStatus(query);
  assert.deepEqual(status, { state: "open", step: "restock" });
});

test("streams end or fail", async () => {
  const events = [];
  for await (const event of client.watch({ count: 200 })) events.push(event);
  assert.deepEqual([events.length, events[0]], [200, { type: "counted", total: 2n ** 64n - 1n, change: -1n }]);

  const numbers = client.watchAndFail({ count: 1 });
  assert.equal((await numbers.next()).value, 0);
  await assert.rejects(numbers.next(), /the sensor is offline/);
});

test("a single item arrives while its stream waits", async () => {
  const numbers = client.watchAndWait({ first: 7 });
  assert.equal((await numbers.next()).value, 7);
  await numbers.return();
});

test("invalid nodes are rejected", () => {
  for (const nodes of [[], "", "ftp://127.0.0.1", "127.0.0.1:port", "/rpc", "http://127.0.0.1?a"]) {
    assert.throws(() => new SamplesClient(nodes), /URL/);
  }
});
