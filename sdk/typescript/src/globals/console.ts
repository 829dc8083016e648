/** `console` of the WHATWG Console Standard, which writes to the plugin's log. */

import { explain, text } from "../explain.js";
import { host } from "../host.js";

const [ERROR, WARN, INFO, DEBUG] = [0, 1, 2, 3];
const counts = new Map<string, number>();
let indent = "";

/** Fills in the specifiers of a first string, such as `%s`. */
function format(values: unknown[]): string {
  const first = values[0];
  if (values.length > 1 && typeof first === "string" && first.includes("%")) {
    values[0] = first.replace(/%[sdifoOjc%]/g, (specifier) => {
      if (specifier === "%%") return "%";
      if (values.length < 2) return specifier;
      const shown = text(values.splice(1, 1)[0]);
      if (specifier === "%d" || specifier === "%i") return String(parseInt(shown, 10));
      return specifier === "%f" ? String(parseFloat(shown)) : specifier === "%c" ? "" : shown;
    });
  }
  return values.map(text).join(" ");
}

function logger(level: number): (...values: unknown[]) => void {
  return (...values) => host.log(level, (indent + format(values)).toWellFormed());
}

const [error, log] = [logger(ERROR), logger(INFO)];
export const warn = logger(WARN);
const show = (value: unknown): void => log(value);
const timeLog = (label = "default", ...values: unknown[]): void =>
  log("%s: 0ms (time stands still during a call)", label, ...values);

function group(...values: unknown[]): void {
  if (values.length > 0) log(...values);
  indent += "  ";
}

Reflect.set(globalThis, "console", {
  error,
  warn,
  log,
  info: log,
  debug: logger(DEBUG),
  dir: show,
  dirxml: log,
  table: show,
  assert(condition: unknown, ...values: unknown[]) {
    if (!condition) error(values.length > 0 ? `Assertion failed: ${format(values)}` : "Assertion failed");
  },
  trace: (...values: unknown[]) => log(explain(Object.assign(new Error(format(values)), { name: "Trace" }))),
  count(label = "default") {
    counts.set(label, (counts.get(label) ?? 0) + 1);
    log("%s:", label, counts.get(label));
  },
  countReset: (label = "default") => void counts.delete(label),
  group,
  groupCollapsed: group,
  groupEnd: () => void (indent = indent.slice(2)),
  clear: () => void (indent = ""),
  time: () => undefined,
  timeLog,
  timeEnd: timeLog,
});
