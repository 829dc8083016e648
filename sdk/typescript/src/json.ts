/** JSON that keeps every integer: one that a `number` would change is a `bigint`. */

import { host } from "./host.js";

function digits(_: string, value: unknown): unknown {
  return typeof value === "bigint" ? (JSON as JSON & { rawJSON(text: string): unknown }).rawJSON(String(value)) : value;
}

/** Bytes are UTF-8, and cost less than their text. It skips a byte order mark, as `fetch` does. */
export function parse(json: string | Uint8Array): unknown {
  return host.parse(json);
}

export function stringify(value: unknown): string {
  try {
    return JSON.stringify(value);
  } catch {
    // A replacer is slow, and a `bigint` rare.
    return JSON.stringify(value, digits);
  }
}
