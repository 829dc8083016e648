/**
 * A cancellation strikes once, so it must not be spent on a step that no code awaits: one that was begun with
 * `void`, or has lost a race. It is then owed again.
 */

import { Cancelled } from "./errors.js";
import { runs } from "./natives.js";

// eslint-disable-next-line @typescript-eslint/unbound-method -- it is called with `call`
export const { then } = Promise.prototype;

interface Strike {
  error: Cancelled;
  /** Whether code has tested it, or begun to clean up. */
  isNoticed: boolean;
  /** Whether its step was part of a race that has ended otherwise. */
  isLate: boolean;
}

/** The rejection whose consequences are running. */
let current: Strike | undefined;

const steps = new WeakMap<Cancelled, number>();

export function strike(step: number): Cancelled {
  current = { error: new Cancelled("the run was cancelled"), isNoticed: false, isLate: false };
  steps.set(current.error, step);
  return current.error;
}

/** For an error that has no way to the workflow's function. */
export function passOn(error: Cancelled): void {
  runs.cancelAgain(steps.get(error) ?? -1);
}

export function notice(): void {
  if (current) current.isNoticed = true;
}

export function isStriking(): boolean {
  return current !== undefined;
}

/** Call it when all callbacks have run, with the new rejections that have no handler. */
export function endStrike(unhandled: unknown[] | undefined): void {
  if (current && !current.isNoticed && (current.isLate || unhandled?.includes(current.error))) passOn(current.error);
  current = undefined;
}

/** Watches the entries of a `race`, `any` or `all`. */
export function watch(entries: unknown[], combined: Promise<unknown>): void {
  let [struck, hasEndedOtherwise] = [undefined as Strike | undefined, false];
  const onRejected = (thrown: unknown): void => {
    if (!current || thrown !== current.error) return;
    current.isLate ||= hasEndedOtherwise;
    struck ??= current;
  };
  const endOtherwise = (): void => {
    hasEndedOtherwise = true;
    if (struck && !struck.isNoticed) passOn(struck.error);
  };
  for (const entry of entries) if (entry instanceof Promise) void then.call(entry, undefined, onRejected);
  void then.call(combined, endOtherwise, (thrown: unknown) => {
    if (!struck && thrown !== current?.error) hasEndedOtherwise = true;
  });
}

Object.defineProperty(Cancelled, Symbol.hasInstance, {
  value(this: unknown, tested: unknown): boolean {
    if (tested === current?.error) notice();
    return Function.prototype[Symbol.hasInstance].call(this, tested);
  },
});
