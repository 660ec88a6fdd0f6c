// Reads the items of a stream from server-sent events.

import type { Call } from "./call.js";
import { firstWithin } from "./wait.js";

/** The server sends a comment every 15 s, so a longer silence means that it is gone. */
const SILENCE_MAX = 60_000;

export async function* readItems(call: Call, response: Response, deadline: number): AsyncGenerator<unknown, void> {
  let event = "message";
  let data: string[] = [];

  for await (const line of readLines(call, response, deadline)) {
    call.signal?.throwIfAborted();

    if (line.startsWith("event:")) event = line.slice("event:".length).trim();
    if (line.startsWith("data:")) data.push(line.slice("data:".length));
    if (line !== "" && line !== "\r") continue;

    if (event === "end") return;
    if (event === "error") throw call.decodeError(data.join("\n"), undefined, "yes");
    if (event === "message" && data.length > 0) yield call.decodeResult(data.join("\n"));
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

  while (reader && performance.now() < deadline) {
    const isLastWait = deadline - performance.now() < SILENCE_MAX;
    const read = reader.read().catch((error: unknown) => {
      cause = error;
      return { done: true } as const;
    });

    const chunk = await firstWithin([read], isLastWait ? deadline - performance.now() : SILENCE_MAX, call.signal);
    if (!chunk && isLastWait) break;
    if (!chunk || chunk.done) {
      const message = `the stream is incomplete: ${chunk ? cause : "the server is silent"}`;
      throw call.error(message, "unavailable", "ConnectionLost", "yes", cause);
    }

    const lines = decoder.decode(chunk.value, { stream: true }).split("\n");
    lines[0] = unfinished + lines[0];
    unfinished = lines.pop() ?? "";
    yield* lines;
  }
  throw call.error("the timeout of the stream has passed", "deadline_exceeded", "DeadlineExceeded", "yes");
}
