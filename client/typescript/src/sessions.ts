/**
 * The sessions of a client's writes: one for each `{tag}`, or key without a tag.
 *
 * Invariants:
 * - `acked_below` never passes a write whose caller still waits.
 * - It passes every write that was abandoned before this one began. The shard then refuses those.
 *
 * A *lane* is a further session of a key, for the commands of a lease. These never wait, so they fence off only
 * the abandoned writes that no outstanding one of their lane precedes.
 */

import { createHash, randomBytes } from "node:crypto";

interface Window {
  /** In the order of their numbers. Each promise resolves when its write ends. */
  outstanding: Map<number, Promise<void>>;
  lastAbandoned: number;
}

/** The place of one write in its session. */
export interface Ticket {
  /** The query parameter, as soon as the write may be sent. */
  once: Promise<string>;
  /** Only the first call counts. */
  end(hasOutcome: boolean): void;
}

/** Keeps state only for outstanding writes: all sessions take numbers from one counter. */
export class Sessions {
  /** Drawn at the first write, so that a snapshot of the started program does not hold it. */
  #seed: Buffer | undefined;
  readonly #windows = new Map<bigint, Window>();
  #numbers = 0;

  /** `key` is percent-encoded. */
  ticket(key: string, lane = ""): Ticket {
    const tag = /%7B(.*?)(%7D|$)/i.exec(key);
    this.#seed ??= randomBytes(16);
    const hash = createHash("sha256").update(this.#seed).update(`${lane}:`);
    hash.update(tag?.[1] && tag[2] ? tag[1] : key);
    const [session, number] = [hash.digest().readBigUInt64BE() || 1n, ++this.#numbers];
    const window: Window = this.#windows.get(session) ?? { outstanding: new Map(), lastAbandoned: 0 };
    this.#windows.set(session, window);
    let ended: () => void;
    window.outstanding.set(number, new Promise((resolve) => (ended = resolve)));
    return {
      once: ackedBelow(window).then((first) => `${session}.${number}.${first}`),
      end: (hasOutcome) => {
        if (!window.outstanding.delete(number)) return;
        if (!hasOutcome && !lane) window.lastAbandoned = Math.max(window.lastAbandoned, number);
        if (window.outstanding.size === 0) this.#windows.delete(session);
        ended();
      },
    };
  }
}

async function ackedBelow({ outstanding, lastAbandoned }: Window): Promise<number> {
  for (const [number, ended] of outstanding) {
    if (number > lastAbandoned) return number;
    await ended;
  }
  return 0;
}
