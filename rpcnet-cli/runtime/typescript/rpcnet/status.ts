// The states of a durable request.

import type { MethodError } from "./errors.js";

export type RequestStatus<T> =
  /** The caller has no stored request with this id. This does not prove that nothing ran. */
  | { state: "unknown" }
  /** The workers continue the request. `step` runs, or the last run has stopped there. */
  | { state: "open"; step: string | null }
  /** An operator has cancelled the request. */
  | { state: "cancelled" }
  | { state: "succeeded"; result: T }
  /** `error` is the exception that a call would throw. */
  | { state: "failed"; error: MethodError };
