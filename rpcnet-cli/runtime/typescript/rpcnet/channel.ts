// Sends calls to a list of nodes.

import { Call, type CallOptions, checkTimeout, type KeyedOptions, type Method, setHeader, urlOf } from "./call.js";
import { MethodError, RpcError } from "./errors.js";
import { type Events, raceMove, readEvents, type StreamEvent } from "./events.js";
import { Histories } from "./history.js";
import { CannotResume, HEADER, MOVE_HEADER, Resumption } from "./resume.js";
import { isTransient, type Node, Retries } from "./retries.js";
import { firstWithin, noticeClosedConnections, patienceFor } from "./wait.js";

const TIMEOUT_DEFAULT = 10_000;
const PROBE_TIMEOUT_MAX = 3000;
const CHECK_TIMEOUT_MIN = 1000;
const RESPONSE_AGE_MAX = 1000;

/** The options of a client. */
export interface ClientOptions {
  /** A bearer token, or a function that returns one for each call. */
  token?: string | (() => string | Promise<string>) | undefined;
  /** The time for a call whose method has no timeout. Default: 10 000, and no limit for a stream that has started. */
  timeoutMs?: number | undefined;
  /**
   * The time without a response between two probes of the node. If it ignores a probe, a `read` call also goes to the next node.
   * Default: a quarter of the timeout.
   */
  backupAfterMs?: number | undefined;
  /** Further headers of each call. */
  headers?: Record<string, string> | undefined;
  /** Gets each failure of a stream that is being resumed, and the time since it last worked. An exception ends the stream. */
  onInterruption?: ((error: RpcError, elapsedMs: number) => void) | undefined;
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
type Failure = { attempt: Attempt; error: RpcError; retryAfter: number; isRepeatable?: boolean };
type Stuck = { stuck: Attempt };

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
  /** The index of the first node by method, so that the errors of one method do not move the calls of another. */
  readonly #preferred = new Map<string, number>();
  readonly #respondedAt = new Map<string, number>();
  #preferredDefault = 0;

  constructor(nodes: string | readonly string[], options: ClientOptions = {}) {
    this.#urls = [...new Set([nodes].flat().map(baseUrl))];
    if (this.#urls.length === 0) throw new TypeError("no nodes: pass at least one URL");

    checkTimeout(options.timeoutMs);
    checkTimeout(options.backupAfterMs);
    this.#options = options;
  }

  async call<T>(method: Method, args: object, options: CallOptions = {}): Promise<T> {
    const call = await this.#prepare(method, args, options);
    call.timeoutMs ??= TIMEOUT_DEFAULT;

    const { body } = await this.#respond(call, "application/json");
    return call.decodeResult(body) as T;
  }

  async *stream<T>(method: Method, args: object, options: KeyedOptions = {}): AsyncGenerator<T, void> {
    const call = await this.#prepare(method, args, options);
    const deadline = performance.now() + (call.timeoutMs ?? Infinity);

    let success = await this.#respond(call, "text/event-stream");
    const resumption = method.resume && new Resumption(method.resume, call.body, Math.random);
    call.resumption = resumption;

    for (;;) {
      const openedAt = performance.now();
      try {
        const moved = yield* this.#read<T>(call, success, deadline);
        if (!moved) return;
        success = moved;
      } catch (error) {
        call.signal?.throwIfAborted();
        if (!resumption || !(error instanceof RpcError)) throw error;

        if (error.code === "unavailable" && error.reason !== "Unauthenticated") this.#avoid(success.attempt.node, method.path);
        success = await this.#resume(call, resumption, error, openedAt, deadline);
      }
    }
  }

  /** Yields the items of one response, and cancels its request at the end. Returns the next response if the stream has moved. */
  async *#read<T>(call: Call, { attempt, response }: Success, deadline: number): AsyncGenerator<T, Success | undefined> {
    const { resumption } = call;
    const events = readEvents(call, response, deadline);
    const cancel = () => attempt.controller.abort();
    call.signal?.addEventListener("abort", cancel);

    try {
      let found: Success | StreamEvent | undefined = (await events.next()).value;
      while (Array.isArray(found)) {
        const [event, data]: StreamEvent = found;
        if (event === "message") {
          resumption?.handleItem(data);
          yield call.decodeResult(data) as T;
        } else if (event === "position") {
          resumption?.handlePosition(data);
        } else if (resumption && event === "move") {
          this.#avoid(attempt.node, call.method.path);
          found = await this.#tryMove(call, resumption, events, deadline);
          continue;
        }
        found = (await events.next()).value;
      }
      return found;
    } finally {
      call.signal?.removeEventListener("abort", cancel);
      cancel();
    }
  }

  /** Returns the continuation of a stream that still works, or else its next event. */
  async #tryMove(call: Call, resumption: Resumption, events: Events, deadline: number): Promise<Success | StreamEvent | undefined> {
    const controller = new AbortController();
    call.headers.set(MOVE_HEADER, "yes");

    const continuation = this.#prepareContinuation(call, resumption, deadline)
      .then(() => this.#respond(call, "text/event-stream", controller.signal))
      .catch((error: unknown) => {
        if (error instanceof RpcError || error instanceof CannotResume) return undefined;
        throw error;
      });

    try {
      return await raceMove(events, continuation, resumption.holdTime());
    } finally {
      call.headers.delete(MOVE_HEADER);
      controller.abort();
    }
  }

  async #prepareContinuation(call: Call, resumption: Resumption, deadline: number): Promise<void> {
    const [mark, body] = resumption.nextCall(call.method.result);
    call.headers.set(HEADER, mark);
    call.body = body;

    if (call.timeoutMs) {
      call.timeoutMs = deadline - performance.now();
      if (call.timeoutMs <= 0) throw call.timedOut();
    }
    // The token can have expired.
    await this.#authorize(call);
  }

  /** Makes calls until one continues the stream that `brokenBy` has ended. */
  async #resume(call: Call, resumption: Resumption, brokenBy: RpcError, openedAt: number, deadline: number): Promise<Success> {
    let error = brokenBy;
    try {
      let delay = resumption.handleBreak(error, performance.now() - openedAt);
      while (delay !== undefined) {
        this.#options.onInterruption?.(error, resumption.interruptedFor(performance.now()));
        if (delay > 0) await firstWithin([], Math.min(delay, deadline - performance.now()), call.signal);
        await this.#prepareContinuation(call, resumption, deadline);

        try {
          return await this.#respond(call, "text/event-stream");
        } catch (failure) {
          if (!(failure instanceof RpcError)) throw failure;
          error = failure;
        }
        delay = resumption.handleFailedCall(error, performance.now(), Boolean(call.timeoutMs));
      }
    } catch (why) {
      if (!(why instanceof CannotResume)) throw why;
      const message = `cannot resume the stream: ${why.message}; last error: ${error.message}`;
      throw call.error(message, "cancelled", "StreamAborted", "yes", error);
    }

    if (error === brokenBy || error instanceof MethodError) throw error;
    throw call.error(`cannot resume the stream: ${error.message}`, error.code, error.reason, "yes", error);
  }

  async #prepare(method: Method, args: object, options: CallOptions): Promise<Call> {
    const { headers, timeoutMs } = this.#options;
    const call = new Call(method, args, { ...options, headers: { ...headers, ...options.headers } });
    call.timeoutMs ??= call.waitMs > 0 ? (timeoutMs ?? TIMEOUT_DEFAULT) + call.waitMs : timeoutMs;

    await this.#authorize(call);
    return call;
  }

  async #authorize(call: Call): Promise<void> {
    const { token } = this.#options;
    if (token === undefined || call.hasOwnAuthorization) return;

    const value = typeof token === "string" ? token : await token();
    setHeader(call.headers, "authorization", `Bearer ${value.trim()}`);
  }

  #respond(call: Call, accept: Attempt["accept"], signal = call.signal): Promise<Success> {
    // `Headers` has removed the spaces around the id.
    const key = call.requestId && (call.headers.get("idempotency-key") ?? undefined);
    return this.#histories.open(call.method.path, key, (history) => {
      history.addDoubt(call.sentElsewhereAt);
      call.history = history;
      return this.#attempt(call, accept, signal);
    });
  }

  /** Makes attempts until one succeeds. */
  async #attempt(call: Call, accept: Attempt["accept"], signal: AbortSignal | undefined): Promise<Success> {
    const { path, retry } = call.method;
    const first = this.#preferred.get(path) ?? this.#preferredDefault;
    this.#preferred.set(path, first);

    const urls = [...this.#urls.slice(first), ...this.#urls.slice(0, first)];
    const timeout = Math.min(call.timeoutMs ?? TIMEOUT_DEFAULT, 2e9);
    const retries = new Retries(urls, call.history, performance.now(), {
      timeout,
      isRead: retry === "read",
      random: Math.random,
    });

    // A move that waits at one node must not keep its stream from the other ones.
    const end = Math.min(retries.deadline, performance.now() + (call.headers.has(MOVE_HEADER) ? TIMEOUT_DEFAULT : Infinity));

    const running = new Map<Attempt, Promise<Success | Failure>>();
    const watches = new Map<Attempt, { stuck: Promise<Stuck>; controller: AbortController }>();
    try {
      for (let now = performance.now(); now < end; now = performance.now()) {
        signal?.throwIfAborted();
        const next = retries.nextAttempt(now);
        if (!next && running.size === 0) break;

        if (next && next.start <= now) {
          const { node } = next;
          const age = retries.handleStart(node, now);
          const attempt = { node, accept, age, deadline: retries.deadline, controller: new AbortController() };
          running.set(attempt, this.#run(call, attempt));
          if (urls.length > 1) watches.set(attempt, this.#watch(attempt, timeout));
          continue;
        }

        const events = [...running.values(), ...Array.from(watches.values(), ({ stuck }) => stuck)];
        const wait = Math.min(next?.start ?? end, end) - now;
        const result = await firstWithin<Success | Failure | Stuck>(events, wait, signal);
        if (!result) continue;

        if ("stuck" in result) {
          watches.delete(result.stuck);
          retries.handleStuck(result.stuck.node);
          continue;
        }

        const { node } = result.attempt;
        running.delete(result.attempt);
        watches.get(result.attempt)?.controller.abort();
        watches.delete(result.attempt);
        if ("response" in result) {
          this.#preferred.set(path, this.#urls.indexOf(node.url));
          return result;
        }

        if (result.error.reason === "ConnectFailed" && result.error.status === undefined) this.#avoidForAllMethods(node);
        else if (isTransient(result.error) || (call.method.resume && result.error instanceof MethodError)) this.#avoid(node, path);
        retries.handleFailure(node, result.error, result.retryAfter, result.isRepeatable ?? false, performance.now());
      }

      for (const { node } of running.keys()) this.#avoid(node, path);
      const message = `no response within ${timeout} ms`;
      throw retries.outcome(call.error(message, "deadline_exceeded", "DeadlineExceeded", "no"), call.firstSentAt());
    } finally {
      retries.handleEnd();
      for (const { controller } of [...running.keys(), ...watches.values()]) controller.abort();
    }
  }

  /** Makes one attempt, with the probes that a write or a continuation needs before and after it. */
  async #run(call: Call, attempt: Attempt): Promise<Success | Failure> {
    const { node, controller } = attempt;
    const rule = call.method.retry;
    const startedAt = performance.now();
    const limit = Math.min(PROBE_TIMEOUT_MAX, (attempt.deadline - startedAt) / 2);

    // A write gets no backup, so it can leave a silent node only before it is sent. `fetch` does not show whether it has connected.
    const isDoubtful = startedAt - (this.#respondedAt.get(node.url) ?? -Infinity) > RESPONSE_AGE_MAX;
    const canFailOver = rule !== "read" && this.#urls.length > 1 && limit >= CHECK_TIMEOUT_MIN;
    if (isDoubtful && canFailOver && (await this.#probe(node, limit, controller.signal)) === "silent") {
      const message = `cannot connect to ${node.url}: no response to GET /livez`;
      return { attempt, error: call.error(message, "unavailable", "ConnectFailed", "no"), retryAfter: 0 };
    }

    const hadNode = Boolean(call.resumption?.needsProbe) && (await this.#hasNode(call, node, limit));

    if (attempt.age !== undefined) attempt.age += performance.now() - startedAt;
    const result = await this.#send(call, attempt);
    if ("response" in result) return result;
    if (!controller.signal.aborted) call.resumption?.handleFailedAttempt(result.error, performance.now(), hadNode);

    // Unless its node has stopped, the attempt of an idempotent write can still be running.
    if (rule === "idempotent" && result.error.status === undefined && result.error.executed !== "no") {
      return { ...result, isRepeatable: (await this.#probe(node, limit, controller.signal)) === "stopped" };
    }
    return { ...result, isRepeatable: rule === "read" || rule === "keyed" };
  }

  /** Probes the node of an attempt until it is silent, or until the returned controller is aborted. */
  #watch(attempt: Attempt, timeout: number): { stuck: Promise<Stuck>; controller: AbortController } {
    const controller = new AbortController();
    const limit = Math.min(PROBE_TIMEOUT_MAX, timeout / 4);

    const stuck = new Promise<Stuck>((resolve) => {
      const check = async () => {
        if ((await this.#probe(attempt.node, limit, controller.signal)) === "silent") resolve({ stuck: attempt });
        else if (!controller.signal.aborted) timer = schedule();
      };
      const schedule = () => setTimeout(check, this.#options.backupAfterMs ?? timeout / 4);

      let timer = schedule();
      controller.signal.addEventListener("abort", () => clearTimeout(timer));
    });
    return { stuck, controller };
  }

  /** Sends `GET /livez`. Any status counts, because a proxy or a mounted router may lack this path. */
  async #probe(node: Node, limit: number, signal: AbortSignal): Promise<"reachable" | "stopped" | "silent"> {
    const controller = new AbortController();
    const send = async () => {
      await noticeClosedConnections();
      const init: RequestInit = { signal: controller.signal, redirect: "manual", cache: "no-store" };
      return (await (this.#options.fetch ?? fetch)(`${node.url}/livez`, init)).text();
    };

    try {
      // An aborted signal would leave the rejection of `send` unhandled.
      signal.throwIfAborted();
      if ((await firstWithin([send()], limit, signal)) === undefined) {
        this.#avoidForAllMethods(node);
        return "silent";
      }
      this.#respondedAt.set(node.url, performance.now());
      return "reachable";
    } catch (thrown) {
      // A browser hides the cause of a failure.
      return isConnectError(Object(thrown).cause ?? thrown) || "origin" in globalThis ? "stopped" : "reachable";
    } finally {
      controller.abort();
    }
  }

  /** Returns whether a node runs behind any proxies. It rejects a `GET` without calling the method. */
  async #hasNode({ method, headers }: Call, node: Node, limit: number): Promise<boolean> {
    try {
      const init: RequestInit = { headers, signal: AbortSignal.timeout(Math.ceil(limit)), redirect: "manual", cache: "no-store" };
      const response = await (this.#options.fetch ?? fetch)(urlOf(method, node.url), init);
      await response.text();
      return response.status < 500;
    } catch {
      return false;
    }
  }

  /** Sends one request. */
  async #send(call: Call, attempt: Attempt): Promise<Success | Failure> {
    const { node, accept, deadline, age, controller } = attempt;
    await noticeClosedConnections();

    const headers = new Headers(call.headers);
    headers.set("content-type", "application/json");
    headers.set("accept", accept);
    if (call.timeoutMs) headers.set("rpcnet-timeout-ms", `${Math.max(Math.ceil(deadline - performance.now()), 1)}`);
    if (call.requestId && age !== undefined) headers.set("rpcnet-retry-age-ms", `${Math.ceil(age)}`);

    try {
      const response = await (this.#options.fetch ?? fetch)(urlOf(call.method, node.url), {
        method: "POST",
        headers,
        body: call.body,
        signal: controller.signal,
        // A redirect would send the request again.
        redirect: "manual",
        // Another `fetch` can have its own dispatcher.
        ...(this.#options.fetch ? {} : patienceFor(deadline - performance.now())),
      });
      this.#respondedAt.set(node.url, performance.now());

      const success = call.method.verb === "start" ? 202 : 200;
      const isResult = response.status === success && response.headers.get("content-type")?.includes(accept);
      const body = isResult && accept === "text/event-stream" ? "" : await response.text();
      if (isResult) {
        const error = call.checkContinuation(response);
        if (error) controller.abort();
        return error ? { attempt, error, retryAfter: 0 } : { attempt, response, body };
      }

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

  /** Lets further calls of the method start with the node after this one. */
  #avoid(node: Node, path: string): void {
    this.#preferred.set(path, this.#skip(node, this.#preferred.get(path) ?? this.#preferredDefault));
  }

  #avoidForAllMethods(node: Node): void {
    this.#preferredDefault = this.#skip(node, this.#preferredDefault);
    for (const path of this.#preferred.keys()) this.#avoid(node, path);
  }

  #skip({ url }: Node, preferred: number): number {
    return this.#urls[preferred] === url ? (preferred + 1) % this.#urls.length : preferred;
  }
}
