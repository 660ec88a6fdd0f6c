// Makes the calls of a plan from `rules.py`, in Node.js or in a browser.

import { MethodError, RpcError } from "./clients/rpcnet/index.js";
import { SamplesClient } from "./clients/samples.js";

interface Step {
  method: string;
  args?: Record<string, unknown>;
  timeout?: number;
  headers?: Record<string, string>;
  request_id?: string;
  first_sent_at?: number;
  wait?: number;
  /** The index of an earlier step, whose error has the request id. */
  repeats?: number;
  take?: number;
  block_on?: string;
}

interface Plan {
  nodes: string[];
  options: { timeout?: number; backup_after?: number; token?: string; on_interruption?: "raise" };
  calls: Step[];
}

const milliseconds = (seconds?: number) => (typeof seconds === "number" ? seconds * 1000 : seconds);

function raise(error: RpcError): never {
  throw error;
}

function start(client: SamplesClient, step: Step) {
  const options = {
    timeoutMs: milliseconds(step.timeout),
    headers: step.headers,
    requestId: step.request_id,
    firstSentAt: milliseconds(step.first_sent_at),
    waitMs: milliseconds(step.wait),
  };
  const isWide = ["pay", "find", "order", "order_start"].includes(step.method);
  const args = Object.entries(step.args ?? {}).map(([name, value]) => [name, isWide ? BigInt(Number(value)) : value]);

  const method = Reflect.get(client, step.method.replace(/_(.)/g, (_, letter) => letter.toUpperCase()));
  return step.args ? method.call(client, Object.fromEntries(args), options) : method.call(client, options);
}

async function outcome(client: SamplesClient, step: Step): Promise<object> {
  const items = [];
  try {
    if (!step.method.startsWith("watch")) {
      const result = await start(client, step);
      return { result: typeof result === "bigint" ? Number(result) : result };
    }
    for await (const item of start(client, step)) {
      if (items.push(item.name ?? item) === step.take) break;
    }
    return { items };
  } catch (error) {
    if (!(error instanceof RpcError)) return { invalid: String(error) };

    const value = error instanceof MethodError ? error.error : null;
    const { firstSentAt } = Object(error);
    const request = { request_id: error.requestId, first_sent_at: firstSentAt && firstSentAt / 1000 };
    return { ...error, ...request, items, value, trace_id: error.traceId, error: error.name, message: error.message };
  }
}

export async function drive(plan: Plan, blockOn?: (url: string) => void): Promise<object[]> {
  const { timeout, backup_after, token } = plan.options;
  const options = { timeoutMs: milliseconds(timeout), backupAfterMs: milliseconds(backup_after), token };
  const client = new SamplesClient(plan.nodes, { ...options, onInterruption: plan.options.on_interruption && raise });

  const outcomes: object[] = [];
  for (const step of plan.calls) {
    if (step.repeats !== undefined) step.request_id = Object(outcomes[step.repeats]).request_id;
    if (step.block_on) {
      // The connection returns to the pool first.
      await new Promise((resolve) => setTimeout(resolve, 20));
      blockOn?.(step.block_on);
    }
    outcomes.push(await outcome(client, step));
  }
  return outcomes;
}
