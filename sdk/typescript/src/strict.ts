/** The switch `raftkv.strict` of `package.json`. */

import { host, running } from "./host.js";

export const project = { isStrict: false, isSecond: false };

/** The way to turn it on, for messages. */
export const SWITCH = '`"raftkv": { "strict": true }` in package.json';

/** Fails the call in a strict project. Any other may rely on the behaviour, and gets a warning. */
export function objectTo(problem: string, Thrown: new (message: string) => Error = TypeError): void {
  if (project.isStrict) throw new Thrown(problem);
  warn(problem);
}

export const LATE_WRITE =
  "a write after `cx.delete()` is deleted with the object: write first, or clear the object instead";

/** Precedes the write of a row or a timer. The engine warns a project that is not strict. */
export function requireAlive(): void {
  if (running.isDeleted && project.isStrict) throw new TypeError(LATE_WRITE);
}

const warned = new Set<string>();

/** Logs a problem once in a call. */
export function warn(problem: string): void {
  if (!warned.has(problem)) host.warn(problem.toWellFormed());
  warned.add(problem);
}
