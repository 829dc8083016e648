/** Exceptions with their places in the author's files. */

import type { Lines } from "./description.js";
import { host } from "./host.js";
import { remedyForError } from "./remedies.js";

const MAX_CALLERS = 5;

/** The file of a place in the bundle, and the line in it: 0 in a package. This library has no file. */
export function sourceAt({ files, marks }: Lines, line: number, column: number): [string | undefined, number] {
  const [, , place = -1, sourceLine = 0] =
    marks.findLast((mark) => mark[0] < line || (mark[0] === line && mark[1] <= column)) ?? [];
  return [files[place], sourceLine];
}

/** The places of a stack trace in the author's files, or else in packages, from the innermost on. */
export function places(stack: string): string[] {
  const lines = JSON.parse(host.lines) as Lines;
  const own = new Set<string>();
  const packages = new Set<string>();
  for (const frame of stack.matchAll(/plugin\.js:(\d+):(\d+)/g)) {
    const [file, sourceLine] = sourceAt(lines, Number(frame[1]), Number(frame[2]));
    if (file !== undefined) (sourceLine ? own : packages).add(sourceLine ? `${file}:${String(sourceLine)}` : file);
  }
  return [...(own.size > 0 ? own : packages)];
}

/** For example `at src/index.ts:12 (from src/index.ts:30): TypeError: not a function`. */
export function explain(thrown: unknown): string {
  if (!(thrown instanceof Error))
    return `it threw ${text(thrown)}: throw an Error, which names its line`.toWellFormed();
  const [first, ...callers] = places(thrown.stack ?? "");
  const from = callers.length > 0 ? ` (from ${callers.slice(0, MAX_CALLERS).join(", ")})` : "";
  const remedy = remedyForError(String(thrown.message));
  const message = remedy ? `${thrown.message}: ${remedy}` : thrown.message;
  return `${first ? `at ${first}${from}: ` : ""}${thrown.name}: ${message}`.toWellFormed();
}

/** A value for the log. */
export function text(value: unknown): string {
  if (value instanceof Error) return explain(value);
  // eslint-disable-next-line @typescript-eslint/no-base-to-string -- it is no object
  if (typeof value !== "object") return String(value);
  try {
    return JSON.stringify(value, (_, part: unknown) =>
      part instanceof Map || part instanceof Set ? [...part] : typeof part === "bigint" ? String(part) : part,
    );
  } catch {
    return "[a circular object]";
  }
}
