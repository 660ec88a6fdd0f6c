// One call: its request, and the meaning of its responses.

import { type Codec, Mismatch, nullable, text, unknown } from "./codec.js";
import { type Details, type Executed, MethodError, RpcError } from "./errors.js";
import { History } from "./history.js";
import { parse, stringify } from "./json.js";
import { HEADER, type Resume, type Resumption, START } from "./resume.js";
import type { RequestStatus } from "./status.js";

const OWN_HEADERS = ["content-length", "idempotency-key", "rpcnet-retry-age-ms", "rpcnet-timeout-ms", HEADER];
const CLOCK_SKEW_MAX = 60_000;

/** The options of a call. */
export interface Options {
  /** The milliseconds for the whole call, with its retries. */
  timeoutMs?: number | undefined;
  /** Further headers, which the method gets as metadata. */
  headers?: Record<string, string> | undefined;
  /** Cancels the call, which then rejects with the reason of the signal. The method may have run. */
  signal?: AbortSignal | undefined;
}

/** The options of a call that runs once per request id. */
export interface KeyedOptions extends Options {
  /** The idempotency key. Default: a new UUID. */
  requestId?: string | undefined;
  /** Marks a retry of a `requestId` that another client has sent: the `Date.now()` of its first attempt. */
  firstSentAt?: number | undefined;
}

/** The options of a query for the state of a durable request. */
export interface StatusOptions extends Options {
  /** The idempotency key of the request. */
  requestId: string;
  /** The time for which the query can wait while the request is open. It extends the default timeout. */
  waitMs?: number | undefined;
}

/** The options that any call can have. */
export type CallOptions = KeyedOptions & Pick<StatusOptions, "waitMs">;

/** The description of a method. */
export interface Method {
  path: string;
  arguments: Codec;
  result: Codec;
  retry?: "read" | "idempotent" | "keyed";
  timeoutMs?: number | undefined;
  error?: [new (message: string, details: Details, error: never) => MethodError, Codec];
  resume?: Resume;
  verb?: "start" | "status";
}

/** Keeps `path`, so that a call and its start share the history of their request id. */
export function startOf(method: Method): Method {
  return { ...method, verb: "start" };
}

/** The timeout of the method is that of its run, and must not end a wait. */
export function statusOf(method: Method): Method {
  return { ...method, verb: "status", retry: "read", timeoutMs: undefined };
}

export function urlOf({ path, verb }: Method, node: string): string {
  return `${node}/api/${path}${verb ? `/${verb}` : ""}`;
}

export function checkTimeout(milliseconds: number | undefined): number | undefined {
  // Timers fire at once if their delay does not fit into 31 bits.
  if (milliseconds === undefined || (milliseconds > 0 && milliseconds <= 2e9)) return milliseconds;
  throw new RangeError(`invalid time ${milliseconds}: use more than 0 and at most 2000000000 ms`);
}

/** An error omits the value, which can be a secret. */
export function setHeader(headers: Headers, name: string, value: string): void {
  if (!/^[ -~]*$/.test(value)) throw new TypeError(`invalid header ${stringify(name)}: use printable ASCII`);
  headers.set(name, value);
}

/** Browsers have `crypto.randomUUID` only on pages with HTTPS. */
function randomUuid(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  const marked = bytes.map((byte, i) => (i === 6 ? (byte & 15) | 64 : i === 8 ? (byte & 63) | 128 : byte));

  const digits = Array.from(marked, (byte) => byte.toString(16).padStart(2, "0")).join("");
  return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

function toMonotonic(firstSentAt: number): number {
  const age = Date.now() - firstSentAt;
  if (!Number.isFinite(firstSentAt) || firstSentAt < 0 || age < -CLOCK_SKEW_MAX) {
    throw new RangeError(`invalid \`firstSentAt\` ${firstSentAt}: use a past value of \`Date.now()\``);
  }
  return performance.now() - Math.max(age, 0);
}

export class Call {
  readonly method: Method;
  readonly headers = new Headers();
  readonly requestId: string | undefined;
  readonly signal: AbortSignal | undefined;
  readonly sentElsewhereAt: number;
  readonly waitMs: number;
  /** Whether the program has passed the header `Authorization`. */
  readonly hasOwnAuthorization: boolean;
  body: string;
  timeoutMs: number | undefined;
  history = new History();
  resumption: Resumption | undefined;

  constructor(method: Method, args: object, options: CallOptions) {
    const isStatus = method.verb === "status";
    this.method = method;
    this.waitMs = isStatus && options.waitMs !== 0 ? Math.ceil(checkTimeout(options.waitMs) ?? 0) : 0;
    this.body = stringify(isStatus ? { wait_ms: BigInt(this.waitMs) } : method.arguments.encode(args));
    this.signal = options.signal;
    this.timeoutMs = checkTimeout(options.timeoutMs) ?? method.timeoutMs;

    for (const [name, value] of Object.entries(options.headers ?? {})) {
      if (OWN_HEADERS.includes(name.toLowerCase())) {
        throw new TypeError(`the client sets ${name}: use \`timeoutMs\` or \`requestId\``);
      }
      setHeader(this.headers, name, value);
    }

    this.hasOwnAuthorization = this.headers.has("authorization");
    if (method.resume) this.headers.set(HEADER, START);

    if (method.retry === "keyed") {
      this.requestId = options.requestId ?? randomUuid();
      setHeader(this.headers, "idempotency-key", this.requestId);
    } else if (isStatus) {
      if (options.requestId === undefined) throw new TypeError(`the status of ${method.path} needs a \`requestId\``);
      // It runs nothing, so a later call with this id is no retry.
      setHeader(this.headers, "idempotency-key", options.requestId);
    } else if (options.requestId !== undefined) {
      throw new TypeError(`${method.path} is not keyed, so it takes no \`requestId\``);
    }

    if (options.firstSentAt !== undefined && !options.requestId) {
      throw new TypeError("`firstSentAt` needs the `requestId` of the keyed call that was sent then");
    }
    this.sentElsewhereAt = options.firstSentAt === undefined ? Infinity : toMonotonic(options.firstSentAt);
  }

  /** Returns the wall-clock time of the first attempt that may have run with the request id. */
  firstSentAt(): number | undefined {
    const since = this.history.firstSentAt();
    if (this.requestId === undefined || since === Infinity) return undefined;
    return Math.floor(Date.now() - (performance.now() - since));
  }

  error(message: string, code: string, reason: string, executed: Executed, cause?: unknown): RpcError {
    const details = this.#identify({ code, reason, executed, cause });
    return new RpcError(`${this.method.path}: ${message}`, details);
  }

  /**
   * Returns the error for a response of another web server. The call may have run: nginx also responds with 404 if it lacks the
   * error page for a lost connection.
   */
  notFound(url: string): RpcError {
    const details = this.#identify({ code: "unimplemented", reason: "UnknownMethod", executed: "unknown", status: 404 });
    const message = `status 404 from ${url}: check the port and the prefix of the node, and its proxy`;
    return new RpcError(`${this.method.path}: ${message}`, details);
  }

  timedOut(): RpcError {
    return this.error("the timeout of the stream has passed", "deadline_exceeded", "DeadlineExceeded", "yes");
  }

  /** Returns an error if the node has not checked the position of a continuation. It may send the stream from its start. */
  checkContinuation(response: Response): RpcError | undefined {
    if ((this.headers.get(HEADER) ?? START) === START || response.headers.has(HEADER)) return undefined;

    const message = `${response.url} cannot resume streams: let proxies pass the header ${HEADER}`;
    const details = { code: "unimplemented", reason: "IncompatibleMethod", executed: "no", status: 501 } as const;
    return new RpcError(`${this.method.path}: ${message}`, details);
  }

  decodeResult(body: string): unknown {
    if (this.method.verb === "start") return this.requestId;

    try {
      return this.method.verb === "status" ? this.#decodeStatus(parse(body)) : this.method.result.decode(parse(body));
    } catch (cause) {
      if (cause instanceof RpcError) throw cause;
      const message = `cannot decode the response: ${cause}; generate the client again`;
      throw this.error(message, "internal", "UndecodableResponse", "yes", cause);
    }
  }

  #decodeStatus(data: unknown): RequestStatus<unknown> {
    const { state, step, result, error: failure } = Object(data);

    if (state === "unknown" || state === "cancelled") return { state };
    if (state === "open") return { state, step: nullable(text).decode(step) as string | null };
    if (state === "succeeded") return { state, result: this.method.result.decode(result) };
    if (state !== "failed") throw new Mismatch("unknown state");

    const error = this.decodeError(stringify(failure), undefined, "yes");
    if (!(error instanceof MethodError)) throw error;
    return { state, error };
  }

  /** Reads an error response, or the event that ends a stream. */
  decodeError(body: string, status: number | undefined, executed: string | null): RpcError {
    let fields: { code?: unknown; reason?: unknown; message?: unknown; trace_id?: unknown; error?: unknown } = {};
    try {
      fields = Object(parse(body));
    } catch {
      // The response of a proxy.
    }

    const textOr = (value: unknown, fallback: string) => (typeof value === "string" ? value : fallback);
    const prefix = `${this.method.path}: `;
    const received = textOr(fields.message, `unexpected response with status ${status}`);
    const message = received.startsWith(prefix) ? received : prefix + received;
    const details = this.#identify({
      code: textOr(fields.code, "unknown"),
      reason: textOr(fields.reason, "Unspecified"),
      executed: executed === "no" || executed === "yes" ? executed : "unknown",
      status,
      traceId: typeof fields.trace_id === "string" ? fields.trace_id : undefined,
    });
    if (details.reason !== "MethodError") return new RpcError(message, details);

    try {
      if (this.method.error && "error" in fields) {
        const [Typed, codec] = this.method.error;
        return new Typed(message, details, codec.decode(fields.error) as never);
      }
    } catch {
      // A variant of a newer server stays JSON, in a plain `MethodError`.
    }
    return new MethodError(message, details, unknown.decode(fields.error));
  }

  #identify(details: Details): Details {
    const firstSentAt = details.executed === "no" ? undefined : this.firstSentAt();
    return { ...details, requestId: this.requestId, firstSentAt };
  }
}
