/**
 * One subscription and its callbacks.
 *
 * Invariant: they run one at a time and never after `stop`, and only the latest notice waits for its turn.
 */

import type { RaftKVError } from "./errors.js";

/** While a promise that it returns is pending, only the latest result is kept for it. */
export type OnResult<T> = (result: T) => unknown;
/** Unless the subscription `hasEnded`, a result follows when the cause is gone. */
export type OnError = (error: RaftKVError, hasEnded: boolean) => unknown;

export interface Invocation {
  key: string;
  method: string;
  /** A JSON object. */
  args: string;
}

export class Subscriber {
  /** Whether a node has opened a stream with it. */
  wasAccepted = false;
  readonly #invocation: Invocation;
  readonly #onResult: OnResult<unknown>;
  readonly #onError: OnError;
  /** The last notice, which a new stream must not repeat. */
  #last: { tag?: string; failure?: string } = {};
  #next: (() => unknown) | undefined;
  #isBusy = false;

  constructor(invocation: Invocation, onResult: OnResult<unknown>, onError?: OnError) {
    this.#invocation = invocation;
    this.#onResult = onResult;
    this.#onError = onError ?? ((error) => console.error(`raftkv: the live query ${invocation.method} failed:`, error));
  }

  get lacksOutcome(): boolean {
    return (this.#last.tag ?? this.#last.failure) === undefined;
  }

  /** Its entry in a stream's request. A poll ends with the last outcome, so it asks for unchanged ones too. */
  query(id: string, isPoll: boolean): string {
    const { key, method, args } = this.#invocation;
    const seen = isPoll ? undefined : this.#last.tag;
    return `{"arguments":${args},${JSON.stringify({ id, key, method, seen }).slice(1)}`;
  }

  give(tag: string, result: unknown): void {
    if (this.#last.tag === tag) return;
    this.#last = { tag };
    void this.#notify(() => this.#onResult(result));
  }

  /** Failures of the same `identity` are reported once in a row. */
  fail(error: RaftKVError, identity = String(error)): void {
    if (this.#last.failure === identity) return;
    this.#last = { failure: identity };
    void this.#notify(() => this.#onError(error, false));
  }

  end(error: RaftKVError): void {
    void this.#notify(() => this.#onError(error, true));
  }

  stop(): void {
    this.#next = undefined;
  }

  async #notify(notice: () => unknown): Promise<void> {
    this.#next = notice;
    if (this.#isBusy) return;
    this.#isBusy = true;
    while (this.#next) {
      const next = this.#next;
      this.#next = undefined;
      await guarded(next);
    }
    this.#isBusy = false;
  }
}

/** A callback's exception must not end the work beside it. */
export async function guarded(callback: () => unknown): Promise<void> {
  try {
    await callback();
  } catch (error) {
    console.error("raftkv: a callback failed:", error);
  }
}
