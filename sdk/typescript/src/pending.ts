/** The part of a step that converts work under way. The engine decides which values to convert, and when. */

import { explain } from "./explain.js";
import { running } from "./host.js";
import { parse } from "./json.js";
import { type NamedStep, json } from "./steps.js";

type Change = (value: never) => unknown;

/**
 * Says how a step changes the values of timers, messages, callbacks and workflow runs. `up` and `down` must depend on
 * nothing but the value, which is as JSON has it. One that is `null` or left out stays so.
 */
export interface Pending {
  /** Converts an argument of a timer's method, a handler, a callback or a workflow. */
  argument(method: string, name: string, up: Change, down: Change): void;
  /** Converts the values of a signal that running workflows have taken, or keep. */
  signal(name: string, up: Change, down: Change): void;
  /** Converts the results of a workflow's ended runs, also in their parents. A method's result has to keep its meaning. */
  result(workflow: string, up: Change, down: Change): void;
  /** Declares that a signal, or the unconverted arguments of a method or a workflow, keep their meaning. */
  unchanged(name: string): void;
  /** Declares that a handler or a workflow returns the same units as before. */
  unchangedResult(name: string): void;
}

/** As JSON, which leaves the functions out, it is an entry of the interface's `pending`. */
export interface Conversion {
  layout: number;
  of: string;
  part: keyof Pending;
  name: string;
  argument: string;
  /** Tells the check that a result is converted in parents too, which SDK 0.3.0 leaves out. */
  inParents?: true;
  up?: Change | undefined;
  down?: Change | undefined;
}

export function conversionsOf(steps: NamedStep[]): Conversion[] {
  const all: Conversion[] = [];
  for (const { layout, of, pending } of steps) {
    const add = (part: keyof Pending, name: string, argument: string, up?: Change, down?: Change): number =>
      all.push({ layout, of, part, name, argument, ...(part === "result" && { inParents: true }), up, down });
    pending?.({
      argument: (method, name, up, down) => add("argument", method, name, up, down),
      signal: (name, up, down) => add("signal", name, "", up, down),
      result: (workflow, up, down) => add("result", workflow, "", up, down),
      unchanged: (name) => add("unchanged", name, ""),
      unchangedResult: (name) => add("unchangedResult", name, ""),
    });
  }
  return all;
}

/** The engine's hook. It answers a problem, which is empty if there is none, and the new value. */
export function convert(conversions: Conversion[], place: number, isUp: boolean, value: string): string[] {
  const { kind } = running;
  running.kind = undefined;
  try {
    return ["", json(conversions[place]?.[isUp ? "up" : "down"]?.(parse(value) as never))];
  } catch (thrown) {
    return [explain(thrown), ""];
  } finally {
    running.kind = kind;
  }
}
