// Decides when a call makes an attempt, on which node, and how it ends. Contains no I/O.

import { MethodError, OutcomeUnknown, type RpcError } from "./errors.js";
import type { History } from "./history.js";

const TRANSIENT_STATUSES = [undefined, 408, 429, 502, 503, 504];
const PAUSE_MIN = 50;
const PAUSE_MAX = 1000;

export function isTransient(error: RpcError): boolean {
  const hasRun = error instanceof MethodError && error.executed === "yes";
  return TRANSIENT_STATUSES.includes(error.status) && !hasRun && error.reason !== "QuotaExceeded";
}

export interface Node {
  readonly url: string;
  readyAt: number;
  pause: number;
  /** The start of the running attempt. */
  sentAt?: number | undefined;
  /** Whether the node has ignored a probe during the running attempt. */
  isStuck?: boolean;
  hasFailedBackup?: boolean;
}

interface Settings {
  timeout: number;
  isRead: boolean;
  random: () => number;
}

/** The attempts of one call. Times are in milliseconds. */
export class Retries {
  readonly deadline: number;
  readonly #nodes: Node[];
  readonly #history: History;
  readonly #settings: Settings;
  readonly #lastStart: number;
  #result: RpcError | undefined;
  #error: RpcError | undefined;
  #refusal: RpcError | undefined;
  #isFinal = false;

  constructor(urls: string[], history: History, now: number, settings: Settings) {
    this.deadline = now + settings.timeout;
    this.#nodes = urls.map((url) => ({ url, readyAt: now, pause: PAUSE_MIN }));
    this.#history = history;
    this.#settings = settings;

    // A later attempt would be cut off, and turn a call that did not run into an unknown one.
    this.#lastStart = this.deadline - Math.min(settings.timeout / 4, 1000);
  }

  nextAttempt(now: number): { start: number; node: Node } | undefined {
    const busy = this.#nodes.filter((node) => node.sentAt !== undefined);
    const isRunning = busy.length > 0;
    // A client cannot confirm a cancellation, so the backup of a write could overwrite a later write.
    if (isRunning && !(this.#settings.isRead && busy.every((node) => node.isStuck))) return undefined;

    const idle = this.#nodes.filter((node) => node.sentAt === undefined && !(isRunning && node.hasFailedBackup));
    const [node] = idle.sort((a, b) => a.readyAt - b.readyAt);
    if (!node || this.#isFinal) return undefined;

    const start = Math.max(now, node.readyAt);
    const isFirst = !this.#error && !isRunning;
    return isFirst || start < this.#lastStart ? { start, node } : undefined;
  }

  /** Returns the age of the first attempt that may have run. */
  handleStart(node: Node, now: number): number | undefined {
    const since = this.#history.firstSentAt();

    node.sentAt = now;
    this.#history.running.push(now);
    return since === Infinity ? undefined : now - since;
  }

  handleStuck(node: Node): void {
    node.isStuck = true;
  }

  /** Records a failed attempt. `isRepeatable` permits a retry even if the attempt may have run. */
  handleFailure(node: Node, error: RpcError, retryAfter: number, isRepeatable: boolean, now: number): void {
    const isBackup = node.sentAt !== Math.min(...this.#running());
    this.#endAttempt(node, error.executed !== "no");

    node.readyAt = now + Math.max(retryAfter, (node.pause * (1 + this.#settings.random())) / 2);
    node.pause = Math.min(node.pause * 2, PAUSE_MAX);

    // If all attempts fail, the call ends as it would have without its backups.
    if (isBackup || this.#isFinal) {
      node.hasFailedBackup = !isTransient(error);
      return;
    }

    const isOutcome = error.executed === "yes" || (error instanceof MethodError && error.executed !== "no");
    if (isOutcome && !isTransient(error)) this.#result = error;
    this.#error = error;

    // During a rolling upgrade, another node may know the method or the argument.
    const mayRetry = error.executed === "no" || isRepeatable;
    const isRefusal = mayRetry && ["UnknownMethod", "UndecodableArguments", "IncompatibleMethod"].includes(error.reason);
    if (isRefusal && !isTransient(error)) {
      this.#refusal = error;
      node.readyAt = Infinity;
    } else if (!isTransient(error) || !mayRetry) {
      this.#refusal = undefined;
      this.#isFinal = true;
    } else if (this.#refusal && this.#history.doubtSince === Infinity) {
      node.readyAt = Infinity;
    }
  }

  /** Records that the attempts without a failure may have run: they have an outcome, or are cancelled. */
  handleEnd(): void {
    for (const node of this.#nodes) this.#endAttempt(node, true);
  }

  /** Returns the error of a call that makes no further attempt. */
  outcome(timedOut: RpcError, firstSentAt: number | undefined): RpcError {
    if (this.#result) return this.#result;

    const isRunning = this.#running().length > 0;
    const error = isRunning ? timedOut : (this.#error ?? timedOut);
    if (this.#history.firstSentAt() === Infinity) return this.#refusal ?? error;

    return new OutcomeUnknown(`${error.message} (the call may have run)`, { ...error, firstSentAt, cause: error });
  }

  #endAttempt(node: Node, mayHaveRun: boolean): void {
    if (node.sentAt === undefined) return;

    const { running } = this.#history;
    if (mayHaveRun) this.#history.addDoubt(node.sentAt);
    running.splice(running.indexOf(node.sentAt), 1);
    node.sentAt = undefined;
    node.isStuck = false;
  }

  #running(): number[] {
    return this.#nodes.flatMap((node) => node.sentAt ?? []);
  }
}
