// Decides whether a broken stream is resumed, and with which arguments. Contains no I/O.

import type { Codec } from "./codec.js";
import type { RpcError } from "./errors.js";
import { parse, stringify } from "./json.js";

export const HEADER = "rpcnet-resume";
export const MOVE_HEADER = "rpcnet-move";
export const START = "*";

/** The time after which an open stream without items counts as making progress. */
export const IDLE_PROGRESS_TIME = 10_000;

const MOVE_HOLD_TIME = 250;
const LENGTH_MAX = 16 << 20;
const LOSSES_MAX = 3;
const BREAKS_MAX = 20;
const WAIT_MAX = 30_000;
const NOT_EXECUTED_WAIT_MAX = 60_000;
const DELAY_MIN = 20;
const DELAY_MAX = 1000;
const NOT_OF_BUSY_WORKER = ["ConnectFailed", "MethodError", "NoWorkers", "Unspecified"];
const OF_OTHER_VERSION = ["IncompatibleMethod", "UndecodableArguments", "UnknownMethod"];

/** The `#[rpc(resume)]` of a method, with the names in JSON. */
export interface Resume {
  /** The header of a continuation. A server whose method has another position rejects it. */
  mark: string;
  argument: string;
  keepsAll: boolean;
  cursor?: string;
}

/** The stream has to end, although its failure is temporary. */
export class CannotResume extends Error {}

/** Removes the members that `known` lacks. The values stay as they were received, because a codec can change their form. */
function onlyKnown(received: unknown, known: unknown): unknown {
  if (Array.isArray(received)) {
    const isAlike = Array.isArray(known) && known.length === received.length;
    return isAlike ? received.map((value, index) => onlyKnown(value, known[index])) : received;
  }
  if (!isRecord(received) || !isRecord(known)) return received;

  const members = Object.entries(received).filter(([name]) => Object.hasOwn(known, name));
  return Object.fromEntries(members.map(([name, value]) => [name, onlyKnown(value, known[name])]));
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && Object.getPrototypeOf(value) === Object.prototype;
}

/** The items and the failures of one stream. Times are in milliseconds. */
export class Resumption {
  readonly #resume: Resume;
  readonly #body: string;
  readonly #random: () => number;
  #items: string[] = [];
  #length = 0;
  #breaks = 0;
  #losses = 0;
  #waits = 0;
  #crashes = 0;
  #openTime = 0;
  #incompatibleSince = Infinity;
  #notExecutedSince = Infinity;
  #crashingSince = Infinity;
  #interruptedAt = Infinity;
  #hasMethodError = false;
  needsProbe = false;

  constructor(resume: Resume, body: string, random: () => number) {
    this.#resume = resume;
    this.#body = body;
    this.#random = random;
  }

  handleProgress(): void {
    this.#breaks = this.#losses = this.#waits = this.#crashes = this.#openTime = 0;
    this.#incompatibleSince = this.#notExecutedSince = this.#crashingSince = this.#interruptedAt = Infinity;
    this.#hasMethodError = this.needsProbe = false;
  }

  /** Returns the time for which a move holds back the items. Without a position, its continuation could skip them. */
  holdTime(): number {
    return this.#items.length > 0 ? MOVE_HOLD_TIME : 0;
  }

  /** Returns the time since the first failure after the last progress. */
  interruptedFor(now: number): number {
    this.#interruptedAt = Math.min(this.#interruptedAt, now);
    return now - this.#interruptedAt;
  }

  handlePosition(item: string): void {
    if (this.#items.length === 0 && !this.#resume.keepsAll) this.#items = [item];
  }

  handleItem(item: string): void {
    this.handleProgress();

    if (!this.#resume.keepsAll) {
      this.#items = [item];
    } else if (this.#length <= LENGTH_MAX) {
      this.#length += item.length + 1;
      this.#items.push(item);
    } else {
      this.#items = [];
    }
  }

  /** Returns the delay of the next call after an error of the stream, or `undefined` if the error is the result. */
  handleBreak({ code, reason }: RpcError, openTime: number): number | undefined {
    this.#openTime += openTime;
    if (this.#openTime >= IDLE_PROGRESS_TIME) this.handleProgress();

    if (code === "unavailable" && reason === "Unauthenticated") return 0; // The token has expired.
    this.#openTime = 0;

    // A handler can pass on the rejection of a token, and the next call can have a fresh one.
    if (!["ConnectionLost", "Draining"].includes(reason) && code !== "unauthenticated") {
      return code === "unavailable" ? this.#delay(this.#waits++) : undefined;
    }

    this.#incompatibleSince = this.#notExecutedSince = Infinity;
    this.#waits = 0;
    this.#breaks += 1;
    if (reason === "ConnectionLost") this.#losses += 1;
    if (this.#breaks >= BREAKS_MAX || this.#losses >= LOSSES_MAX) {
      throw new CannotResume(`it broke ${this.#breaks} times without a new item`);
    }
    return this.#breaks === 1 ? 0 : this.#delay(this.#breaks - 2);
  }

  /** Records an attempt of a continuation. `hadNode` is the result of the probe that `needsProbe` requests. */
  handleFailedAttempt({ reason, executed, status }: RpcError, now: number, hadNode: boolean): void {
    // This node may accept the stream later, so it has not confirmed the error of another one.
    if (status === 429 || (status === 503 && !NOT_OF_BUSY_WORKER.includes(reason))) this.#hasMethodError = false;

    // The position may be what crashes the nodes. An outage has the same errors, but there the probe fails too.
    const isBadGateway = reason === "Unspecified" && status === 502;
    const isLost = isBadGateway || (reason === "ConnectionLost" && executed !== "no");
    this.needsProbe ||= isLost;
    if (!isLost || !hadNode) return;

    this.#crashes += 1;
    this.#crashingSince = Math.min(this.#crashingSince, now);
    if (this.#crashes >= LOSSES_MAX && now - this.#crashingSince >= WAIT_MAX) {
      throw new CannotResume(`${this.#crashes} calls have lost a node that was running before them`);
    }
  }

  /** Like `handleBreak`, for a call that has not continued the stream. */
  handleFailedCall({ code, executed, reason, status }: RpcError, now: number, hasTimeout: boolean): number | undefined {
    if (reason === "MethodError" && executed !== "yes") {
      this.#notExecutedSince = Math.min(this.#notExecutedSince, now);
      return now - this.#notExecutedSince < NOT_EXECUTED_WAIT_MAX ? this.#delay(this.#waits++) : undefined;
    }

    if (reason === "MethodError") {
      // Only one node may have lost its database.
      const isConfirmed = this.#hasMethodError;
      this.#hasMethodError = true;
      return isConfirmed ? undefined : this.#delay(this.#waits++);
    }

    // After an upgrade, no version that reads the position returns.
    if (OF_OTHER_VERSION.includes(reason)) {
      this.#incompatibleSince = Math.min(this.#incompatibleSince, now);
      if (now - this.#incompatibleSince >= WAIT_MAX) {
        throw new CannotResume(`no server could continue it for ${WAIT_MAX / 1000} s`);
      }
      return this.#delay(this.#waits++);
    }

    const isPassing = ["unavailable", "resource_exhausted"].includes(code) && reason !== "MessageTooLarge";
    // A proxy without a node responds with 502 to 504, and one with a rate limit with 429.
    const isOfProxy = reason === "Unspecified" && [429, 502, 503, 504].includes(status ?? 0);
    // A gateway without workers waits for one, longer than the client waits for a response.
    const isUnanswered = reason === "DeadlineExceeded" && !hasTimeout;
    return isPassing || isOfProxy || isUnanswered ? this.#delay(this.#waits++) : undefined;
  }

  /** Returns the header and the body of the next call. */
  nextCall(items: Codec): [string, string] {
    const { mark, argument, keepsAll } = this.#resume;
    if (this.#length > LENGTH_MAX) throw new CannotResume(`its items have more than ${LENGTH_MAX} characters`);
    if (this.#items.length === 0) return [START, this.#body];

    const given = new Map(Object.entries(Object(parse(this.#body))));
    const cursors = this.#items.map((item) => this.#cursor(parse(item), items));
    if (!keepsAll && cursors[0] === null) throw new CannotResume("its position is `null`, which would start it again");

    given.set(argument, keepsAll ? ((given.get(argument) ?? []) as unknown[]).concat(cursors) : cursors[0]);
    return [mark, stringify(Object.fromEntries(given))];
  }

  #cursor(received: unknown, codec: Codec): unknown {
    // An older worker would reject the fields that a newer one has added.
    let item: unknown;
    try {
      item = onlyKnown(received, codec.encode(codec.decode(received)));
    } catch (cause) {
      throw new CannotResume(`cannot encode its position: ${cause}`);
    }

    const name = this.#resume.cursor;
    if (name === undefined) return item;

    if (!Object.hasOwn(Object(item), name)) throw new CannotResume(`an item lacks the cursor ${stringify(name)}`);
    return Object(item)[name];
  }

  #delay(doublings: number): number {
    return Math.min(DELAY_MIN * 2 ** doublings, DELAY_MAX) * (1 - this.#random() / 2);
  }
}
