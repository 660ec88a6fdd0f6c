// Remembers the request ids with which an attempt may have run. Times are monotonic, and infinite for "never".

export const IDS_MAX = 65_536;

const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

/** The attempts of all calls with one request id, or of one call without an id. */
export class History {
  /** The start of the first attempt that has ended, and may have run. */
  doubtSince = Infinity;
  /** The starts of the running attempts. */
  readonly running: number[] = [];
  calls = 0;

  addDoubt(sentAt: number): void {
    this.doubtSince = Math.min(this.doubtSince, sentAt);
  }

  /** Returns the start of the first attempt that may have run, or still can. */
  firstSentAt(): number {
    return Math.min(this.doubtSince, ...this.running);
  }
}

/** The histories of the running calls, and of the last `IDS_MAX` ids per method that may have run. */
export class Histories {
  readonly #open = new Map<string, History>();
  readonly #closed = new Map<string, Map<string, number>>();

  async open<T>(path: string, requestId: string | undefined, work: (history: History) => Promise<T>): Promise<T> {
    if (requestId === undefined) return work(new History());

    const closed = this.#closed.get(path) ?? new Map<string, number>();
    this.#closed.set(path, closed);

    // Servers ignore the case of a UUID.
    const key = `${path} ${UUID.test(requestId) ? requestId.toLowerCase() : requestId}`;
    const history = this.#open.get(key) ?? new History();
    history.addDoubt(closed.get(key) ?? Infinity);
    closed.delete(key);
    this.#open.set(key, history);

    history.calls += 1;
    try {
      return await work(history);
    } finally {
      history.calls -= 1;
      if (history.calls === 0) this.#close(key, history, closed);
    }
  }

  #close(key: string, history: History, closed: Map<string, number>): void {
    this.#open.delete(key);
    if (history.doubtSince < Infinity) closed.set(key, history.doubtSince);

    if (closed.size > IDS_MAX) {
      const [oldest = key] = closed.keys();
      closed.delete(oldest);
    }
  }
}
