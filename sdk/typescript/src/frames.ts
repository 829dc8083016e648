/** The author's functions that were running when a call stopped, for backtraces and profiles. */

import type { Lines } from "./description.js";
import { sourceAt } from "./explain.js";
import { host } from "./host.js";

/** The most that the engine gives. */
const MAX_FRAMES = 64;

/** The engine's account of a frame. A native function has no place. */
interface CallSite {
  getFunctionName(): string | null;
  getLineNumber(): number | null;
  getColumnNumber(): number | null;
}

/** A function, and its place in the bundle. */
interface Frame {
  name: string;
  line: number;
  column: number;
  /** The engine notes a function's place only at a call, so the place of a running one tells only its file. */
  isRunning?: boolean;
}

/** A line for each frame from the innermost on, with a tab between its function and its place. */
export function frames(thrown: unknown): string {
  const found = thrown === undefined ? interrupted() : ofStack(thrown instanceof Error ? (thrown.stack ?? "") : "");
  const lines = JSON.parse(host.lines) as Lines;
  let report = "";
  for (const { name, line, column, isRunning } of found) {
    const [file, sourceLine] = sourceAt(lines, line, column);
    if (file === undefined) continue;
    const place = sourceLine && !isRunning ? `${file}:${String(sourceLine)}` : file;
    report += `${name.replace(/[\t\n]/g, " ")}\t${place}\n`;
  }
  return report.toWellFormed();
}

function ofStack(stack: string): Frame[] {
  return Array.from(stack.matchAll(/^ +at (.*) \(plugin\.js:(\d+):(\d+)\)$/gm), ([, name = "", line, column]) => ({
    name,
    line: Number(line),
    column: Number(column),
  }));
}

/** The frames below this hook. The text of a stack would have no place for a function that has called nothing. */
function interrupted(): Frame[] {
  let sites: CallSite[] = [];
  Reflect.set(Error, "stackTraceLimit", MAX_FRAMES);
  Reflect.set(Error, "prepareStackTrace", (_: unknown, all: CallSite[]) => {
    sites = all;
  });
  new Error();
  // The first two are this function and the hook.
  return sites.slice(2).map((site, depth) => ({
    name: site.getFunctionName() ?? "<anonymous>",
    line: site.getLineNumber() ?? 0,
    column: site.getColumnNumber() ?? 0,
    isRunning: depth === 0,
  }));
}
