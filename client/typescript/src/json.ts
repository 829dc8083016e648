/**
 * JSON that rounds no integer.
 *
 * Some browsers have no access to the text of a number, so such numbers pass through marked strings.
 */

import { invalid } from "./errors.js";

const MARK = crypto.getRandomValues(new Uint32Array(4)).join("-");
const MARKED = new RegExp(`"${MARK}([^"]*)"`, "g");
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** An integer beyond the safe ones becomes a `bigint`. */
export function parseExact(text: string): unknown {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const marked = text.replace(STRING_OR_NUMBER, (token) => {
    return /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${MARK}${token}"` : token;
  });
  return JSON.parse(marked, (_, value: unknown) => {
    return typeof value === "string" && value.startsWith(MARK) ? BigInt(value.slice(MARK.length)) : value;
  });
}

/** Refuses the values that `JSON.stringify` would silently turn into `null` or drop. */
export function stringifyExact(args: object): string {
  try {
    return JSON.stringify(args, replace).replace(MARKED, "$1");
  } catch (error) {
    throw invalid(`the arguments cannot be sent as JSON: ${(error as Error).message}`);
  }
}

function replace(this: Record<string, unknown>, name: string, value: unknown): unknown {
  // `value` has already been through `toJSON`.
  const given = this[name];
  if (typeof given === "bigint") return `${MARK}${given}`;
  // Unlike `instanceof`, this knows the values of another frame or context.
  const kind = typeof given === "object" && Object.prototype.toString.call(given).slice(8, -1);
  if (kind === "Uint8Array" || kind === "Set") return [...(given as Iterable<unknown>)];
  if (kind === "Map") return Object.fromEntries(given as Map<string, unknown>);
  if (kind === "Date" && value === null) throw new Error(`${name} is an invalid date`);
  if (typeof value === "function" || typeof value === "symbol") throw new Error(`${name} is a ${typeof value}`);
  if (typeof value !== "number") return value;
  if (!Number.isFinite(value)) throw new Error(`${name} is ${value}`);
  // Such a number may be rounded already. With an exponent, a float takes it and an integer refuses it.
  return Math.abs(value) > Number.MAX_SAFE_INTEGER ? `${MARK}${value.toExponential()}` : value;
}
