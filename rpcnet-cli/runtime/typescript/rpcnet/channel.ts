// Sends calls to a list of nodes.

import { Call, checkTimeout, type KeyedOptions, type Method, setHeader } from "./call.js";
import type { RpcError } from "./errors.js";
import { readItems } from "./events.js";
import { Histories } from "./history.js";
import { isTransient, type Node, Retries } from "./retries.js";
import { firstWithin, noticeClosedConnections } from "./wait.js";

const TIMEOUT_DEFAULT = 10_000;

/** The options of a client. */
export interface ClientOptions {
  /** A bearer token, or a function that returns one for each call. */
  token?: string | (() => string | Promise<string>) | undefined;
  /** The time for a call whose method has no timeout. Default: 10 000, and no limit for a stream that has started. */
  timeoutMs?: number | undefined;
  /**
   * The time without a response after which a call that is safe to retry also goes to the next node.
   * Default: half of the remaining time.
   */
  backupAfterMs?: number | undefined;
  /** Further headers of each call. */
  headers?: Record<string, string> | undefined;
  /** Replaces the global `fetch`, for example to add a client certificate. It must not retry. */
  fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined;
}

interface Attempt {
  node: Node;
  accept: "application/json" | "text/event-stream";
  deadline: number;
  age: number | undefined;
  controller: AbortController;
}

type Success = { attempt: Attempt; response: Response; body: string };
type Failure = { attempt: Attempt; error: RpcError; retryAfter: number };

function baseUrl(node: string): string {
  try {
    const url = new URL(node.includes("://") ? node : `http://${node}`);
    const hasExtras = url.search || url.hash || url.username || url.password;
    if (/^https?:$/.test(url.protocol) && !hasExtras && !node.startsWith("/")) return url.href.replace(/\/+$/, "");
  } catch {
    // Reported below.
  }
  throw new TypeError(`invalid node ${JSON.stringify(node)}: use a URL such as http://127.0.0.1:9090`);
}

/** Returns whether nothing was sent. Only Node.js provides the cause of a failed `fetch`. */
function isConnectError(cause: unknown): boolean {
  const { code, syscall, message, errors } = Object(cause);
  if (Array.isArray(errors)) return errors.length > 0 && errors.every(isConnectError);

  const isHandshake = /^UND_ERR_CONNECT_TIMEOUT$|CERT|^UNABLE_TO_VERIFY|WRONG_VERSION_NUMBER$/.test(code);
  return isHandshake || syscall === "connect" || syscall === "getaddrinfo" || message === "bad port";
}

export class Channel {
  readonly #urls: string[];
  readonly #options: ClientOptions;
  readonly #histories = new Histories();
  #preferred = 0;

  constructor(nodes: string | readonly string[], options: ClientOptions = {}) {
    this.#urls = [...new Set([nodes].flat().map(baseUrl))];
    if (this.#urls.length === 0) throw new TypeError("no nodes: pass at least one URL");

    checkTimeout(options.timeoutMs);
    checkTimeout(options.backupAfterMs);
    this.#options = options;
  }

  async call<T>(method: Method, args: object, options: KeyedOptions = {}): Promise<T> {
    const call = await this.#prepare(method, args, options);
    call.timeoutMs ??= TIMEOUT_DEFAULT;

    const { body } = await this.#respond(call, "application/json");
    return call.decodeResult(body) as T;
  }

  async *stream<T>(method: Method, args: object, options: KeyedOptions = {}): AsyncGenerator<T, void> {
    const call = await this.#prepare(method, args, options);
    const deadline = performance.now() + (call.timeoutMs ?? Infinity);

    const { attempt, response } = await this.#respond(call, "text/event-stream");
    const cancel = () => attempt.controller.abort();
    call.signal?.addEventListener("abort", cancel);
    try {
      yield* readItems(call, response, deadline) as AsyncGenerator<T, void>;
    } catch (error) {
      call.signal?.throwIfAborted();
      throw error;
    } finally {
      call.signal?.removeEventListener("abort", cancel);
      cancel();
    }
  }

  async #prepare(method: Method, args: object, options: KeyedOptions): Promise<Call> {
    const { token, headers, timeoutMs } = this.#options;
    const call = new Call(method, args, { ...options, headers: { ...headers, ...options.headers } });
    call.timeoutMs ??= timeoutMs;

    if (token !== undefined && !call.headers.has("authorization")) {
      const value = typeof token === "string" ? token : await token();
      setHeader(call.headers, "authorization", `Bearer ${value.trim()}`);
    }
    return call;
  }

  #respond(call: Call, accept: Attempt["accept"]): Promise<Success> {
    // `Headers` has removed the spaces around the id.
    const key = call.headers.get("idempotency-key") ?? undefined;
    return this.#histories.open(call.method.path, key, (history) => {
      history.addDoubt(call.sentElsewhereAt);
      call.history = history;
      return this.#attempt(call, accept);
    });
  }

  /** Makes attempts until one succeeds. */
  async #attempt(call: Call, accept: Attempt["accept"]): Promise<Success> {
    const urls = [...this.#urls.slice(this.#preferred), ...this.#urls.slice(0, this.#preferred)];
    const timeout = Math.min(call.timeoutMs ?? TIMEOUT_DEFAULT, 2e9);
    const retries = new Retries(urls, call.history, performance.now(), {
      timeout,
      isRepeatable: call.method.retry !== undefined,
      backupAfter: this.#options.backupAfterMs,
      random: Math.random,
    });

    const running = new Map<Attempt, Promise<Success | Failure>>();
    try {
      for (let now = performance.now(); now < retries.deadline; now = performance.now()) {
        call.signal?.throwIfAborted();
        const next = retries.nextAttempt(now);
        if (!next && running.size === 0) break;

        if (next && next.start <= now) {
          const { node } = next;
          const age = retries.handleStart(node, now);
          const attempt = { node, accept, age, deadline: retries.deadline, controller: new AbortController() };
          running.set(attempt, this.#send(call, attempt));
          continue;
        }

        const result = await firstWithin(running.values(), (next?.start ?? retries.deadline) - now, call.signal);
        if (!result) continue;

        const { node } = result.attempt;
        running.delete(result.attempt);
        if ("response" in result) {
          this.#preferred = this.#urls.indexOf(node.url);
          return result;
        }
        if (isTransient(result.error)) this.#avoid(node);
        retries.handleFailure(node, result.error, result.retryAfter, performance.now());
      }

      for (const { node } of running.keys()) this.#avoid(node);
      const message = `no response within ${timeout} ms`;
      throw retries.outcome(call.error(message, "deadline_exceeded", "DeadlineExceeded", "no"), call.firstSentAt());
    } finally {
      retries.handleEnd();
      for (const { controller } of running.keys()) controller.abort();
    }
  }

  /** Makes one attempt. */
  async #send(call: Call, attempt: Attempt): Promise<Success | Failure> {
    const { node, accept, deadline, age, controller } = attempt;
    await noticeClosedConnections();

    const headers = new Headers(call.headers);
    headers.set("content-type", "application/json");
    headers.set("accept", accept);
    if (call.timeoutMs) headers.set("rpcnet-timeout-ms", `${Math.max(Math.ceil(deadline - performance.now()), 1)}`);
    if (call.requestId && age !== undefined) headers.set("rpcnet-retry-age-ms", `${Math.ceil(age)}`);

    try {
      const response = await (this.#options.fetch ?? fetch)(`${node.url}/api/${call.method.path}`, {
        method: "POST",
        headers,
        body: call.body,
        signal: controller.signal,
        // A redirect would send the request again.
        redirect: "manual",
      });

      const isResult = response.status === 200 && response.headers.get("content-type")?.includes(accept);
      const body = isResult && accept === "text/event-stream" ? "" : await response.text();
      if (isResult) return { attempt, response, body };

      const executed = response.headers.get("rpcnet-executed");
      const decoded = call.decodeError(body, response.status, executed);
      const isOtherServer = decoded.status === 404 && decoded.reason === "Unspecified" && executed === null;
      const error = isOtherServer ? call.notFound(response.url) : decoded;
      return { attempt, error, retryAfter: Number(response.headers.get("retry-after")) * 1000 || 0 };
    } catch (thrown) {
      const cause: unknown = Object(thrown).cause ?? thrown;
      // A browser hides the cause of a failure.
      const hint = "origin" in globalThis ? "; is this page in `allow_origins` of the port?" : "";
      const lost = `lost the connection to ${node.url}: ${cause}${hint}`;
      const error = isConnectError(cause)
        ? call.error(`cannot connect to ${node.url}: ${cause}`, "unavailable", "ConnectFailed", "no", cause)
        : call.error(lost, "unavailable", "ConnectionLost", "unknown", cause);
      return { attempt, error, retryAfter: 0 };
    }
  }

  /** Lets further calls start with the node after this one. */
  #avoid({ url }: Node): void {
    if (this.#urls[this.#preferred] === url) this.#preferred = (this.#preferred + 1) % this.#urls.length;
  }
}
