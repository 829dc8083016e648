/**
 * The sessions of a client's writes: one for each `{tag}`, or key without a tag.
 *
 * Invariants:
 * - `acked_below` never passes a write whose caller still waits.
 * - It passes every write that was abandoned before this one began. The shard then refuses those.
 * - The writes of two copies of a process are not taken for retries of each other.
 *
 * A clone has the same seed, and nothing tells it so. A sequence number is therefore the write's count in its high
 * half, and a fresh nonce in its low half. Once one copy has acknowledged a count, the shard refuses it to the
 * others, which then draw another seed. A client also does that after a pause, such as a clone's, unless it has
 * abandoned writes to fence off.
 *
 * A *lane* is a further session of a key, for the commands of a lease. These never wait, so they fence off only
 * the abandoned writes that no outstanding one of their lane precedes.
 */

import { createHash } from "node:crypto";
import { freshBytes } from "./entropy.js";

const PAUSE_MS = 1000;
/** How long an abandoned write is fenced off: as long as a node remembers a session. */
const FENCED_MS = 30 * 60_000;
const MAX_COUNT = 2 ** 32 - 1;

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
  /** Notes that the shard has refused its number, which another copy of the process has passed. */
  leave(): void;
}

/** Keeps state only for outstanding writes: all sessions take numbers from one counter. */
export class Sessions {
  #seed: Buffer | undefined;
  /** By the wall clock, because the monotonic one stands still in a saved image. */
  #keepsSeedUntil = 0;
  readonly #windows = new Map<bigint, Window>();
  #numbers = 0;

  /** `key` is percent-encoded. */
  ticket(key: string, lane = ""): Ticket {
    const tag = /%7B(.*?)(%7D|$)/i.exec(key);
    const hasPaused = this.#windows.size === 0 && Date.now() >= this.#keepsSeedUntil;
    if (!this.#seed || hasPaused || this.#numbers === MAX_COUNT) [this.#seed, this.#numbers] = [freshBytes(16), 0];
    this.#keepSeedFor(PAUSE_MS);
    const seed = this.#seed;
    const hash = createHash("sha256").update(seed).update(`${lane}:`);
    hash.update(tag?.[1] && tag[2] ? tag[1] : key);
    const [session, number] = [hash.digest().readBigUInt64BE() || 1n, ++this.#numbers];
    const window: Window = this.#windows.get(session) ?? { outstanding: new Map(), lastAbandoned: 0 };
    this.#windows.set(session, window);
    let ended: () => void;
    window.outstanding.set(number, new Promise((resolve) => (ended = resolve)));
    return {
      once: ackedBelow(window).then((first) => {
        const nonce = BigInt(freshBytes(4).readUInt32BE());
        return `${session}.${(BigInt(number) << 32n) | nonce}.${BigInt(first) << 32n}`;
      }),
      leave: () => {
        if (this.#seed === seed) this.#seed = undefined;
      },
      end: (hasOutcome) => {
        if (!window.outstanding.delete(number)) return;
        if (!hasOutcome) this.#keepSeedFor(FENCED_MS);
        if (!hasOutcome && !lane) window.lastAbandoned = Math.max(window.lastAbandoned, number);
        if (window.outstanding.size === 0) this.#windows.delete(session);
        ended();
      },
    };
  }

  #keepSeedFor(ms: number): void {
    this.#keepsSeedUntil = Math.max(this.#keepsSeedUntil, Date.now() + ms);
  }
}

async function ackedBelow({ outstanding, lastAbandoned }: Window): Promise<number> {
  for (const [number, ended] of outstanding) {
    if (number > lastAbandoned) return number;
    await ended;
  }
  return 0;
}
