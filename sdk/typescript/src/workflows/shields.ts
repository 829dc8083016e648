/**
 * Tells the SDK when clean-up code runs, so that a cancellation waits. The builder puts these calls into `catch` and
 * `finally` blocks. Nothing here may delay a callback: stored runs depend on their order.
 */

import { running } from "../host.js";
import { type Shield, runs } from "./natives.js";
import { notice, then } from "./strikes.js";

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
