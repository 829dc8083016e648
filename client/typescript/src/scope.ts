/** Cancellation and pauses. */

import { invalid } from "./errors.js";

/** One listener on a signal serves all its scopes, because Node.js warns beyond ten. */
const followers = new WeakMap<AbortSignal, Scope>();

function scopeOf(parent: Scope | AbortSignal): Scope {
  if (parent instanceof Scope) return parent;
  if (!(parent instanceof AbortSignal)) throw invalid("signal must be an AbortSignal");
  const scope = followers.get(parent) ?? new Scope();
  if (parent.aborted) scope.abort(parent.reason);
  else if (!followers.has(parent)) {
    followers.set(parent, scope);
    parent.addEventListener("abort", () => scope.abort(parent.reason));
  }
  return scope;
}

/** Aborts with its parents or at a time. Unlike `AbortSignal.any`, it can leave a long-lived parent. */
export class Scope {
  readonly #parents: Scope[];
  readonly #follow = (reason: unknown) => this.abort(reason);
  #listeners: Set<(reason: Error) => void> | undefined;
  #controller: AbortController | undefined;
  #reason: unknown;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(...parents: (Scope | AbortSignal | undefined)[]) {
    this.#parents = parents.filter((parent) => parent !== undefined).map(scopeOf);
    for (const parent of this.#parents) if (!this.aborted) parent.onAbort(this.#follow);
  }

  get aborted(): boolean {
    return this.#reason !== undefined;
  }

  /** Made on demand, because a signal is a large part of a call's cost. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.aborted) this.#controller.abort(this.#reason);
    return this.#controller.signal;
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.#reason;
  }

  /** Calls the listener at once if the scope has aborted. */
  onAbort(listener: (reason: Error) => void): void {
    if (this.aborted) listener(this.#reason as Error);
    else (this.#listeners ??= new Set()).add(listener);
  }

  /** Replaces an earlier time. */
  abortAfter(ms: number, reason: () => Error): void {
    clearTimeout(this.#timer);
    if (!this.aborted) this.#timer = setTimeout(() => this.abort(reason()), Math.max(ms, 0));
  }

  abort(reason: unknown = AbortSignal.abort().reason): void {
    if (this.aborted) return;
    this.#reason = reason;
    this.detach();
    this.#listeners?.forEach((listener) => listener(reason as Error));
    this.#listeners = undefined;
    this.#controller?.abort(reason);
  }

  detach(): void {
    clearTimeout(this.#timer);
    for (const parent of this.#parents) parent.#listeners?.delete(this.#follow);
  }

  /** Rejects as soon as the scope aborts, while `work` goes on. */
  race<T>(work: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.onAbort(reject);
      void work.then(resolve, reject).then(() => this.#listeners?.delete(reject));
    });
  }

  async pause(ms: number): Promise<void> {
    let timer: ReturnType<typeof setTimeout> | undefined;
    const over = new Promise((resolve) => (timer = setTimeout(resolve, Math.max(ms, 0))));
    await this.race(over).finally(() => clearTimeout(timer));
  }
}

export function backoffMs(failures: number, mostMs = 500): number {
  return Math.min(20 * 2 ** failures, mostMs) * (0.5 + Math.random() / 2);
}
