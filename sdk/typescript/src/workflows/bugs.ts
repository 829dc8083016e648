/**
 * Holds a run for a bug before its code can act on the exception. The builder puts these calls wherever the author's
 * code would. A hold discards the whole turn, so no step that follows from the exception is sent.
 */

import { Internal, Untraced } from "../errors.js";
import { explain } from "../explain.js";
import { running } from "../host.js";
import { runs } from "./natives.js";

/** What the handlers around a place are written for: the author's own errors, and the classes that they test. */
type Expected = [takesOwn: boolean, ...classes: (() => unknown)[]];

const TO_HANDLE = "; if it is expected, test for its class with `instanceof`, or catch it in a `try` without `await`";
const TO_FAIL = "; to fail the run instead, throw a refusal such as `Conflict`";

// eslint-disable-next-line @typescript-eslint/unbound-method -- it is called with `call`
const { then } = Promise.prototype;

/** The errors that the author's code has made. */
const own = new WeakSet<object>();

/** Whether an exception is neither a step's outcome nor a refusal. */
export function isBug(thrown: unknown): boolean {
  if (thrown instanceof AggregateError && thrown.errors.length > 0) return thrown.errors.some(isBug);
  return !(thrown instanceof Untraced) || thrown.constructor === Internal;
}

function isOwn(thrown: unknown): boolean {
  return !(thrown instanceof Error) || own.has(thrown);
}

/** The cause of a hold for an exception that nothing handles. */
export function causeOf(thrown: unknown): string {
  return explain(thrown) + (isOwn(thrown) && (thrown as Error | undefined)?.constructor === Error ? TO_FAIL : "");
}

function isExpected(thrown: unknown, expected: Expected): boolean {
  const [takesOwn, ...classes] = expected;
  const isOf = (type: () => unknown): boolean => {
    try {
      return thrown instanceof (type() as new () => unknown);
    } catch {
      // The class is declared further in.
      return false;
    }
  };
  if (!isBug(thrown) || (takesOwn && isOwn(thrown)) || classes.some(isOf)) return true;
  const parts: unknown[] = thrown instanceof AggregateError ? thrown.errors : [];
  return parts.length > 0 && parts.every((part) => isExpected(part, expected));
}

export function holdIfBug(thrown: unknown, expected: Expected = [false]): void {
  if (!running.isWorkflow || isExpected(thrown, expected) || runs.letsBugsPass()) return;
  runs.hold(expected[0] ? explain(thrown) + TO_HANDLE : causeOf(thrown));
}

/** The added callback delays no other: stored runs depend on their order. */
function watch(expected: Expected, promise: unknown): unknown {
  if (running.isWorkflow && promise instanceof Promise)
    void then.call(promise, undefined, (thrown) => holdIfBug(thrown, expected));
  return promise;
}

const value = {
  check: holdIfBug,
  watch,
  watchAll: (expected: Expected, entries: Iterable<unknown>) => Array.from(entries, (entry) => watch(expected, entry)),
  own(made: unknown): unknown {
    if (made instanceof Error && !(made instanceof Untraced)) own.add(made);
    return made;
  },
};
Object.defineProperty(globalThis, "__raftkvBugs", { value });
