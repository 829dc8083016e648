/** What a plugin cannot use, with what to do instead: for the builder's errors, and for those at run time. */

export const NO_NETWORK =
  "a plugin has no network: emit an event for a client, or call an endpoint with `cx.http(name)` or `wf.http(name)`";
export const NO_FILES = "a plugin has no files: keep data in fields and tables, import a JSON file, or use `cx.config`";
export const NO_LOCALES = "a plugin has no locales: return the plain value, and let a client format or sort it";
export const NO_NODE = "a plugin does not run in Node.js: use a package that also works in browsers";
const NO_SUBTLE =
  "`crypto.subtle` has only digests and HMAC, and exists only if your own code names it: " +
  "write `void crypto.subtle;`, or use a package such as @noble/hashes";
const NO_WAITING =
  "a plugin cannot wait: use `cx.timer(name).after(milliseconds, this.method)`, or a workflow's `wf.sleep`";

/** Globals that are defined, and throw when they are called. */
export const REFUSED_GLOBALS: Record<string, string> = {
  fetch: NO_NETWORK,
  WebSocket: NO_NETWORK,
  XMLHttpRequest: NO_NETWORK,
  setTimeout: NO_WAITING,
  setInterval: NO_WAITING,
  setImmediate: NO_WAITING,
};

/** Globals that stay undefined, so that a package that tests for one uses its fallback. */
const MISSING_GLOBALS: [names: string, remedy: string][] = [
  ["Intl", NO_LOCALES],
  ["performance", "time stands still during a call: use `Date.now()`, and measure with `raft-kv-plugin bench`"],
  ["clearTimeout clearInterval clearImmediate AbortController AbortSignal", NO_WAITING],
  ["Request Response Headers FormData", NO_NETWORK],
  ["Buffer process", NO_NODE],
  [
    "Blob File Event EventTarget MessageChannel WebAssembly navigator ReadableStream WritableStream TransformStream " +
      "CompressionStream DecompressionStream TextEncoderStream TextDecoderStream",
    "a plugin lacks this API of browsers: use a package in plain JavaScript",
  ],
];

export function remedyForGlobal(name: string): string | undefined {
  if (Object.hasOwn(REFUSED_GLOBALS, name)) return REFUSED_GLOBALS[name];
  return MISSING_GLOBALS.find(([names]) => names.split(" ").includes(name))?.[1];
}

/** The remedy for the engine's message about something that is missing. */
export function remedyForError(message: string): string | undefined {
  if (message.endsWith(" is not defined")) return remedyForGlobal(message.slice(0, message.indexOf(" ")));
  if (message === "eval is not supported") return "a plugin compiles no code: generate it before the build";
  return /^cannot read property '(digest|importKey|generateKey)' of undefined/.test(message) ? NO_SUBTLE : undefined;
}
