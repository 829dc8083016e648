/** What a method is told about code that would lose data. */

import { host, running } from "./host.js";

export const LATE_WRITE =
  "a write after `cx.delete()` is deleted with the object: write first, or clear the object instead";

/** Precedes the write of a row or a timer. */
export function requireAlive(): void {
  if (running.isDeleted) throw new TypeError(LATE_WRITE);
}

const warned = new Set<string>();

/** Logs a problem once in a call. */
export function warn(problem: string): void {
  if (!warned.has(problem)) host.warn(problem.toWellFormed());
  warned.add(problem);
}
