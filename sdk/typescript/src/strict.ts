/** What a method is told about code that would lose data. */

import { running } from "./host.js";

export const LATE_WRITE =
  "a write after `cx.delete()` is deleted with the object: write first, or clear the object instead";

/** Precedes the write of a row or a timer. */
export function requireAlive(): void {
  if (running.isDeleted) throw new TypeError(LATE_WRITE);
}
