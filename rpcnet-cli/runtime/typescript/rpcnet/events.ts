// Reads the items of a stream from server-sent events.

import type { Call } from "./call.js";
import { HEADER, IDLE_PROGRESS_TIME } from "./resume.js";
import { firstWithin } from "./wait.js";

/** The server sends a comment every 15 s, so a longer silence means that it is gone. */
const SILENCE_MAX = 60_000;
/** A stream that can be resumed gets one every 2 s. */
const RESUMED_SILENCE_MAX = 6000;

/** The name and the JSON of an event. An item has the name `message`. */
export type StreamEvent = [string, string];
export type Events = AsyncGenerator<StreamEvent, undefined>;

export async function* readEvents(call: Call, response: Response, deadline: number): Events {
  let event = "message";
  let data: string[] = [];

  for await (const line of readLines(call, response, deadline)) {
    call.signal?.throwIfAborted();

    if (line.startsWith("event:")) event = line.slice("event:".length).trim();
    if (line.startsWith("data:")) data.push(line.slice("data:".length));
    if (line !== "" && line !== "\r") continue;

    if (event === "end") return;
    if (event === "error") throw call.decodeError(data.join("\n"), undefined, "yes");
    if (event === "move" || data.length > 0) yield [event, data.join("\n")];
    event = "message";
    data = [];
  }
}

/** Throws at the end of the body, because a complete stream ends with an event before it. */
async function* readLines(call: Call, response: Response, deadline: number): AsyncGenerator<string, never> {
  const reader = response.body?.getReader();
  const decoder = new TextDecoder();
  let unfinished = "";
  let cause: unknown = "the response ended early";
  // A server can block while it prepares the first item.
  let patientUntil = performance.now() + IDLE_PROGRESS_TIME;

  while (reader && performance.now() < deadline) {
    const isPatient = !response.headers.has(HEADER) || performance.now() < patientUntil;
    const silenceMax = isPatient ? SILENCE_MAX : RESUMED_SILENCE_MAX;
    const isLastWait = deadline - performance.now() < silenceMax;
    const read = reader.read().catch((error: unknown) => {
      cause = error;
      return { done: true } as const;
    });

    const chunk = await firstWithin([read], isLastWait ? deadline - performance.now() : silenceMax, call.signal);
    if (!chunk && isLastWait) break;
    if (!chunk || chunk.done) {
      const message = `the stream is incomplete: ${chunk ? cause : "the server is silent"}`;
      throw call.error(message, "unavailable", "ConnectionLost", "yes", cause);
    }

    const lines = decoder.decode(chunk.value, { stream: true }).split("\n");
    lines[0] = unfinished + lines[0];
    unfinished = lines.pop() ?? "";
    if (lines.some((line) => line.startsWith("data:"))) patientUntil = 0;
    yield* lines;
  }
  throw call.timedOut();
}

/**
 * Returns the result of the continuation, or the next event if that comes first after `holdTime`. An item cancels the move, because
 * two workers can continue one position differently.
 */
export async function raceMove<T>(
  events: Events,
  continuation: Promise<T | undefined>,
  holdTime: number,
): Promise<T | StreamEvent | undefined> {
  let isRunning = true;
  const moved = continuation.finally(() => {
    isRunning = false;
  });

  const read = async () => {
    await firstWithin([moved], holdTime, undefined);
    for (;;) {
      const { value } = await events.next();
      if (value?.[0] !== "move" || !isRunning) return value;
    }
  };
  const reading = read();
  return (await Promise.race([moved, reading])) ?? reading;
}
