/**
 * Tells the SDK when clean-up code runs, so that a cancellation waits. The builder puts these calls into `catch` and
 * `finally` blocks. Nothing here may delay a callback: stored runs depend on their order.
 */

import { explain } from "../explain.js";
import { running } from "../host.js";
import { project } from "../strict.js";
import { type Shield, runs } from "./natives.js";
import { notice, then } from "./strikes.js";

/** Whether an exception is a bug under any rules. */
export function isBug(thrown: unknown): boolean {
  return thrown instanceof TypeError || thrown instanceof ReferenceError;
}

/** Holds the run at once, if nothing has been stored that follows from this error. */
export function holdIfBug(thrown: unknown): void {
  if (running.isWorkflow && project.isSecond && isBug(thrown) && !runs.isReplaying()) runs.hold(explain(thrown));
}

function enter(kind: Shield): void {
  notice();
  runs.shield(kind, true);
}

/** The same callback, shielded until its promise has settled. */
function shielded(kind: Shield, callback: unknown): unknown {
  if (!running.isWorkflow || typeof callback !== "function") return callback;
  const leave = (): void => runs.shield(kind, false);
  return (...values: unknown[]) => {
    let result: unknown;
    enter(kind);
    try {
      return (result = (callback as (...values: unknown[]) => unknown)(...values));
    } finally {
      if (result instanceof Promise) void then.call(result, leave, leave);
      else leave();
    }
  };
}

// The engine's functions have left that global by now.
const value = {
  enter,
  leave: (kind: Shield) => runs.shield(kind, false),
  passing: holdIfBug,
  catching: (callback: unknown) => shielded(0, callback),
};
Object.defineProperty(globalThis, "__raftkv", { value });

for (const [name, kind] of [
  ["catch", 0],
  ["finally", 1],
] as const) {
  const original = Reflect.get(Promise.prototype, name) as (this: unknown, callback: unknown) => unknown;
  Reflect.set(Promise.prototype, name, function (this: unknown, callback: unknown) {
    return original.call(this, shielded(kind, callback));
  });
}
