// The errors of calls.

export type Executed = "no" | "unknown" | "yes";

export interface Details {
  code: string;
  reason: string;
  executed: Executed;
  status?: number | undefined;
  traceId?: string | undefined;
  requestId?: string | undefined;
  firstSentAt?: number | undefined;
  cause?: unknown;
}

/** A failed call. */
export class RpcError extends Error {
  /** The kind of failure, such as `unavailable`. */
  readonly code: string;
  /** The cause, such as `NoWorkers`. Newer servers can add reasons. */
  readonly reason: string;
  /** Whether the method ran. After `no`, it is safe to repeat the call. */
  readonly executed: Executed;
  /** The HTTP status, if the failure has one. */
  readonly status: number | undefined;
  /** Finds the error in the log of the server, if the server has withheld its text. */
  readonly traceId: string | undefined;
  /** The request id of a keyed call. */
  readonly requestId: string | undefined;
  /** If a keyed call may have run: the `Date.now()` of the first such attempt. */
  readonly firstSentAt: number | undefined;

  constructor(message: string, details: Details) {
    super(message, details);
    this.name = new.target.name;
    this.code = details.code;
    this.reason = details.reason;
    this.executed = details.executed;
    this.status = details.status;
    this.traceId = details.traceId;
    this.requestId = details.requestId;
    this.firstSentAt = details.firstSentAt;
  }
}

/** The method may have run. The other properties describe the last failure. */
export class OutcomeUnknown extends RpcError {
  override readonly executed = "unknown";
}

/** The method returned an error. Each error type of a service has a subclass. */
export class MethodError<E = unknown> extends RpcError {
  /** The value of a typed error. */
  readonly error: E;

  constructor(message: string, details: Details, error: E) {
    super(message, details);
    this.error = error;
  }
}
