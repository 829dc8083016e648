/** Cancellation and pauses. */

import { invalid } from "./errors.js";

/** One listener on a signal serves all its scopes, because Node.js warns beyond ten. */
const children = new WeakMap<AbortSignal, Set<Scope>>();

function childrenOf(signal: AbortSignal): Set<Scope> {
  const scopes = children.get(signal) ?? new Set();
  if (!children.has(signal)) {
    children.set(signal, scopes);
    signal.addEventListener("abort", () => scopes.forEach((scope) => scope.abort(signal.reason)));
  }
  return scopes;
}

/** Aborts with its parents or at a time. Unlike `AbortSignal.any`, it can leave a long-lived parent. */
export class Scope extends AbortController {
  readonly #parents: AbortSignal[];
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(...parents: (AbortSignal | undefined)[]) {
    super();
    this.#parents = parents.filter((parent) => parent !== undefined);
    if (!this.#parents.every((parent) => parent instanceof AbortSignal)) throw invalid("signal must be an AbortSignal");
    const aborted = this.#parents.find((parent) => parent.aborted);
    if (aborted) this.abort(aborted.reason);
    else for (const parent of this.#parents) childrenOf(parent).add(this);
  }

  /** Replaces an earlier time. */
  abortAfter(ms: number, reason: () => Error): void {
    clearTimeout(this.#timer);
    if (!this.signal.aborted) this.#timer = setTimeout(() => this.abort(reason()), Math.max(ms, 0));
  }

  override abort(reason?: unknown): void {
    this.detach();
    super.abort(reason);
  }

  detach(): void {
    clearTimeout(this.#timer);
    for (const parent of this.#parents) children.get(parent)?.delete(this);
  }

  /** Rejects as soon as the scope aborts, while `work` goes on. */
  race<T>(work: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const stop = () => reject(this.signal.reason as Error);
      if (this.signal.aborted) stop();
      this.signal.addEventListener("abort", stop);
      void work.then(resolve, reject).finally(() => this.signal.removeEventListener("abort", stop));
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
