/**
 * Tracks which sleeps and signals are still awaited. JavaScript never withdraws the loser of a race, which would
 * otherwise take a later value and lose it.
 */

import { runs } from "./natives.js";

type Handler<T, R> = ((value: T) => R | PromiseLike<R>) | null | undefined;
type Executor = ConstructorParameters<typeof Promise<unknown>>[0];

/** A sleep or a signal, or a promise made from such. `await` calls the `then` of a subclass. */
export class Wait extends Promise<unknown> {
  /** Set for the step itself. */
  step: number | undefined;
  private sources: Wait[] = [];
  private consumers = 0;
  private isAwaited = false;

  override then<A = unknown, B = never>(onValue?: Handler<unknown, A>, onError?: Handler<unknown, B>): Promise<A | B> {
    const next = super.then(onValue, onError);
    (next as unknown as Wait).consume([this]);
    return next;
  }

  /** `then` without counting as a consumer. */
  observe(onValue: () => void, onError: () => void): void {
    void super.then(onValue, onError);
  }

  /** It counts as awaited until it has had consumers, and lost them all. */
  consume(sources: Wait[]): void {
    this.setAwaited(false);
    this.sources = sources;
    this.setAwaited(true);
  }

  /** Keeps a cancellation from rejecting its steps, since clean-up awaits it. */
  shield(): void {
    if (this.step !== undefined) runs.shieldWait(this.step);
    for (const source of this.sources) source.shield();
  }

  private setAwaited(isAwaited: boolean): void {
    if (isAwaited === this.isAwaited) return;
    this.isAwaited = isAwaited;
    if (this.step !== undefined) runs.listen(this.step, isAwaited ? 1 : 0);
    for (const source of this.sources) source.setAwaited((source.consumers += isAwaited ? 1 : -1) > 0);
  }
}

/** The class that the language's combinators see: they make their result with it, and pass it each entry. */
function Combined(executor: Executor): Wait {
  return new Wait(executor);
}
Combined.resolve = (entry: unknown): unknown =>
  entry instanceof Wait ? { then: entry.observe.bind(entry) } : Promise.resolve(entry);

for (const name of ["race", "any", "all", "allSettled"]) {
  const combine = Reflect.get(Promise, name) as (this: unknown, entries: unknown[]) => Wait;
  Reflect.set(Promise, name, function (this: unknown, given: Iterable<unknown>) {
    const entries = [...given];
    const waits = entries.filter((entry) => entry instanceof Wait);
    const combined = combine.call(waits.length === 0 ? this : Combined, entries);
    if (waits.length === 0) return combined;
    const release = (): void => combined.consume([]);
    combined.consume(waits);
    combined.observe(release, release);
    return combined;
  });
}
