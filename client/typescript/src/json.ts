/**
 * JSON that rounds no integer.
 *
 * Node.js 20 has no access to the text of a number, so such numbers pass through marked strings.
 * `lossless-json` does not serve here: it drops a member named `__proto__`.
 */

import { randomUUID } from "node:crypto";
import { types } from "node:util";
import { invalid } from "./errors.js";

const MARK = randomUUID();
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
  if (types.isUint8Array(given) || types.isSet(given)) return [...given];
  if (types.isMap(given)) return Object.fromEntries(given as Map<string, unknown>);
  if (types.isDate(given) && value === null) throw new Error(`${name} is an invalid date`);
  if (typeof value === "function" || typeof value === "symbol") throw new Error(`${name} is a ${typeof value}`);
  if (typeof value !== "number") return value;
  if (!Number.isFinite(value)) throw new Error(`${name} is ${value}`);
  // Such a number may be rounded already. With an exponent, a float takes it and an integer refuses it.
  return Math.abs(value) > Number.MAX_SAFE_INTEGER ? `${MARK}${value.toExponential()}` : value;
}
