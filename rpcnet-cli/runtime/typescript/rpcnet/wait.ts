// Waits with a time limit.

/** Returns the first result, or `undefined` after the time. Rejects when the signal is aborted. */
export async function firstWithin<T>(
  work: Iterable<Promise<T>>,
  milliseconds: number,
  signal: AbortSignal | undefined,
): Promise<T | undefined> {
  signal?.throwIfAborted();

  let stop = () => {};
  const limit = new Promise<undefined>((resolve, reject) => {
    const timer = setTimeout(() => resolve(undefined), Math.ceil(milliseconds));
    const abort = () => reject(signal?.reason);

    signal?.addEventListener("abort", abort);
    stop = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    };
  });

  try {
    return await Promise.race([...work, limit]);
  } finally {
    stop();
  }
}

/**
 * Lets Node.js poll its sockets once. Otherwise it can send a request on a pooled connection
 * that the server closed while the program was busy, and the outcome would be unknown.
 */
export async function noticeClosedConnections(): Promise<void> {
  const { setImmediate } = globalThis as { setImmediate?: (callback: () => void) => void };
  if (setImmediate) await new Promise<void>((resolve) => setImmediate(() => setImmediate(resolve)));
}

const NODE_RESPONSE_TIMEOUT = 300_000;

/**
 * Returns the options that let `fetch` wait for this time. Node.js gives up after 300 s, unless a request has other timeouts. Only a
 * dispatcher can set them, so this one passes the request on to the global dispatcher.
 */
export function patienceFor(milliseconds: number): object {
  const global = Reflect.get(globalThis, Symbol.for("undici.globalDispatcher.1"));
  if (milliseconds < NODE_RESPONSE_TIMEOUT || !global) return {};

  const dispatch = (request: object, handler: object): boolean => {
    // The second version of the interface has other handlers.
    const newer = "onRequestStart" in handler && Reflect.get(globalThis, Symbol.for("undici.globalDispatcher.2"));
    return (newer || global).dispatch({ ...request, headersTimeout: 0, bodyTimeout: 0 }, handler);
  };
  return { dispatcher: { dispatch } };
}
