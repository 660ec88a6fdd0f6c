// Calls each unary method with openapi-fetch, and with the types that openapi-typescript has generated beside this file.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import test from "node:test";
import createClient from "openapi-fetch";
import type { components, paths } from "./api.js";

type Schemas = components["schemas"];
type Call = { method: string; arguments: object; keyed?: boolean; result?: unknown; error?: unknown; message?: string };

const client = createClient<paths>({ baseUrl: process.env.SAMPLES_URL });

// Integers that a `number` would round are strings, in both directions. No string of the file has a space before 16 digits.
const text = readFileSync("values.json", "utf8").replace(/(?<=[ [])-?\d{16,}(?![\d.e])/g, '"$&"');
const values: { echoes: Record<string, unknown[]>; calls: Call[] } = JSON.parse(text);

/** Calls a method whose name is known only at run time. */
function call(method: string, body: object, headers: Record<string, string> = {}) {
  const options = { body: body as never, headers: { ...headers, "Rpcnet-Large-Integers": "string" } };
  return client.POST(`/api/${method}` as "/api/Samples/find", options);
}

test("returns each value unchanged", async () => {
  for (const [method, samples] of Object.entries(values.echoes)) {
    for (const value of samples) {
      const { data, error } = await call(method, { value });
      assert.deepEqual({ method, data, error }, { method, data: value, error: undefined });
    }
  }
});

test("returns results and errors", async () => {
  for (const expected of values.calls) {
    const headers: Record<string, string> = expected.keyed ? { "Idempotency-Key": randomUUID() } : {};
    const { data, error } = await call(expected.method, expected.arguments, headers);

    assert.deepEqual([data, error?.error], [expected.result, expected.error], expected.method);
    if (expected.message) assert.deepEqual([error?.reason, error?.message], ["MethodError", expected.message]);
  }
});

test("floats and maps are usable without a check of their type", async () => {
  const { data: line } = await client.POST("/api/Samples/find", { body: { id: 1 } });
  assert(line);
  assert.equal(line.weight * 2, 0.5);

  const value = { by_name: { tea: 0.5 }, by_number: { 7: "seven" }, by_id: {}, by_position: {} };
  const { data: maps } = await client.POST("/api/Samples/echo_maps", { body: { value } });
  assert(maps);
  assert.equal(maps.by_name.tea * 2, 1);
});

test("a tag selects the type of a variant", async () => {
  const value: Schemas["Samples.Event.counted"] = { type: "counted", total: 1, change: 2 };
  const { data: event } = await client.POST("/api/Samples/echo_event", { body: { value } });
  assert(event?.type === "counted");
  assert.equal(event.total + event.change, 3);
});

test("the error of a method has its type", async () => {
  const { error: failure } = await client.POST("/api/Samples/find", { body: { id: 3 } });
  assert(typeof failure?.error === "object");
  assert.equal(failure.error.NotFound.id + 1, 4);
});

test("the compiler and the port reject the same mistakes", async () => {
  // @ts-expect-error: the argument is missing.
  const missing = await client.POST("/api/Samples/find", { body: {} });
  // @ts-expect-error: the header `Idempotency-Key` is missing.
  const unkeyed = await client.POST("/api/Samples/pay", { body: { cents: 1 } });
  // @ts-expect-error: the variant does not exist.
  const unknown = await client.POST("/api/Samples/echo_priority", { body: { value: "high" } });

  for (const { response, error } of [missing, unkeyed, unknown]) {
    assert.deepEqual([response.status, error?.executed], [400, "no"]);
  }
});

test("the state of a started request selects its members", async () => {
  const params = { header: { "Idempotency-Key": randomUUID() } };
  const started = await client.POST("/api/Samples/order/start", { params, body: { id: 2 } });
  assert.equal(started.response.status, 202);

  const { data: status } = await client.POST("/api/Samples/order/status", { params, body: { wait_ms: 60_000 } });
  assert(status?.state === "failed");
  assert.equal(status.error.error, "Locked");
});

test("returns a stream as text", async () => {
  const { data } = await client.POST("/api/Samples/watch", { body: { count: 2 }, parseAs: "text" });
  assert.match(data ?? "", /"counted".*"counted".*event: end/s);
});
