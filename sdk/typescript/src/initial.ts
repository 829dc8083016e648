/** Keeps random values, and initial values that are not stored yet, out of a query's answer. */

import { Precondition } from "./errors.js";
import { host } from "./host.js";
import { stringify } from "./json.js";

/** As in `draws.rs` of the engine. */
const TIME = 1;
/** The objects that are made to see which fields vary. A tossed coin escapes once in 65,536 plugins. */
const SAMPLES = 16;
/** It changes every part of a date. */
const SHIFT_MS = 400 * 86_400_000 + 3_661_001;

type Instance = Record<string, unknown>;

/**
 * Makes the `unstored` fields of a query's new object throw when they are read, if they begin as a random value or
 * a time. Gives their names. `drawn` has the sources that the constructor used.
 */
export function guardInitialValues(
  type: new () => Instance,
  object: Instance,
  unstored: string[],
  drawn: number,
): string[] {
  if (unstored.length === 0) return [];
  const steady = new Map(unstored.map((name) => [name, stringify(object[name])]));
  for (let sample = 1; sample <= (drawn === TIME ? 2 : SAMPLES) && steady.size > 0; sample++) {
    host.shiftTime(sample * SHIFT_MS);
    const other = new type();
    for (const [name, json] of steady) {
      if (other[name] !== object[name] && stringify(other[name]) !== json) steady.delete(name);
    }
  }
  host.shiftTime(0);
  host.takeDraws();
  const varying = unstored.filter((name) => !steady.has(name));
  for (const name of varying) {
    const refuse = (): never => {
      throw new Precondition(
        `the field ${name} starts as a random value or a time, and is not stored yet: ` +
          "call any command of this object first",
      );
    };
    Object.defineProperty(object, name, { get: refuse, set: refuse });
  }
  return varying;
}

/** Runs after a query that has drawn a random number. */
export function refuseRandomness(): void {
  const problem = "a query has no random numbers: give the method a first parameter `cx: Cx` to make it a command";
  throw new TypeError(problem);
}
