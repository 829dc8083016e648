/** What a plugin cannot use, with what to do instead: for the builder's errors, and for those at run time. */

export const NO_NETWORK = "a plugin has no network: emit an event, and let a client do that work";
export const NO_FILES = "a plugin has no files: keep data in fields and tables, import a JSON file, or use `cx.config`";
export const NO_LOCALES = "a plugin has no locales: return the plain value, and let a client format or sort it";
const NO_WAITING = "a plugin cannot wait: use `cx.timer(name).after(milliseconds, this.method)`";

/** Globals that are defined, and throw when they are called. */
export const REFUSED_GLOBALS: Record<string, string> = {
  fetch: NO_NETWORK,
  WebSocket: NO_NETWORK,
  XMLHttpRequest: NO_NETWORK,
  setTimeout: NO_WAITING,
  setInterval: NO_WAITING,
  setImmediate: NO_WAITING,
  URL: "a plugin has no URL parser of its own: assign that of an npm package to `globalThis.URL`",
};
