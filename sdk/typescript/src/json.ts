/** JSON that keeps every integer: one that a `number` would change is a `bigint`. */

import { host } from "./host.js";

function exact(_: string, value: unknown, context?: { source?: string }): unknown {
  if (typeof value !== "number" || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value;
  const source = context?.source ?? "";
  return String(value) !== source && /^-?\d+$/.test(source) ? BigInt(source) : value;
}

function digits(_: string, value: unknown): unknown {
  return typeof value === "bigint" ? (JSON as JSON & { rawJSON(text: string): unknown }).rawJSON(String(value)) : value;
}

export function parse(text: string): unknown {
  return text.length > 15 && host.hasLongNumber(text) ? JSON.parse(text, exact) : JSON.parse(text);
}

export function stringify(value: unknown): string {
  try {
    return JSON.stringify(value);
  } catch {
    // A replacer is slow, and a `bigint` rare.
    return JSON.stringify(value, digits);
  }
}
